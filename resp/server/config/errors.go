package config

import (
	"cmp"
	"fmt"
	"strings"
)

// refusal is a reason in Redis' words, which clients and operators see as they stand.
type refusal string

func (r refusal) Error() string { return string(r) }

// Reasons why a value is refused. Their texts are Redis' and reach clients inside SetError and
// operators inside FileError.
const (
	errWordCount          = refusal("wrong number of arguments")
	errNotBool            = refusal("argument must be 'yes' or 'no'")
	errNotInteger         = refusal("argument couldn't be parsed into an integer")
	errNotMemory          = refusal("argument must be a memory value")
	errNotMemoryOrPercent = refusal("argument must be a memory or percent value")
	errPercentRange       = refusal("percentage argument must be less or equal to 100")
	errNotOctal           = refusal("argument couldn't be parsed as an octal number")
	errImmutable          = refusal("can't set immutable config")
	errProtected          = refusal("can't set protected config")
	errDuplicate          = refusal("duplicate parameter")
)

// Reasons why a line of a configuration is refused.
const (
	errQuotes       = refusal("Unbalanced quotes in configuration line")
	errDirective    = refusal("Bad directive or wrong number of arguments")
	errModuleValue  = refusal("Module config specified without value")
	errModule       = refusal("Modules can't be loaded: this server has no module interface")
	errReplicaOf    = refusal("replicaof directive not allowed in cluster mode")
	errLoneSentinel = refusal("sentinel-port needs standalone-port or standalone-tls-port")
	errIncludeDepth = refusal("Too many nested include directives")
	errNamedClass   = refusal("Classes like [:digit:] are not supported: use a range like [0-9]")

	errSentinel = refusal("sentinel directive while not in sentinel mode: " +
		"run no Sentinels, and give each node a sentinel-port instead")
	errAloneReplicaOf = refusal("replicaof is not supported: replicas are nodes of a cluster, " +
		"with a standalone-port in place of cluster-enabled no, and join by CLUSTER REPLICATE")
	errAloneStandalone = refusal("with cluster-enabled no, port and tls-port are the standalone " +
		"ports: remove it for a node of a cluster, or else standalone-port and standalone-tls-port")
)

// ErrByteOrder is why a file for which HasByteOrderMark holds is refused, as Redis refuses it.
const ErrByteOrder = refusal("The file begins with a byte order mark: save it as UTF-8 without one")

// Faults is returned by Parse when the configuration is unusable: all that is wrong with it. Each
// is a FileError or an OpenError.
type Faults []error

// fatalHeader is what redis-server prints before a FileError.
const fatalHeader = "\n*** FATAL CONFIG FILE ERROR (Redis " + RedisVersion + ") ***\n"

func (f Faults) Error() string {
	texts := make([]string, len(f))
	for i, err := range f {
		if texts[i] = err.Error(); i > 0 {
			texts[i] = strings.TrimPrefix(texts[i], fatalHeader)
		}
	}
	return strings.Join(texts, "\n\n")
}

func (f Faults) Unwrap() []error { return f }

// FileError is a fault of the configuration. Its text is what redis-server prints before it exits,
// and the nearest word.
type FileError struct {
	File    string // an included file or the ACL file; "": the main one, with the command line
	Line    int    // 1 for the first; 0: the fault is not in one line
	Text    string // the line
	Reason  string
	Nearest string // the known word that most resembles an unknown one; "": none
}

func (e *FileError) Error() string {
	var b strings.Builder
	b.WriteString(fatalHeader)
	if e.Line > 0 {
		fmt.Fprintf(&b, "Reading %s, at line %d\n>>> '%s'\n",
			cmp.Or(e.File, "the configuration file"), e.Line, e.Text)
	}
	b.WriteString(e.Reason)
	if e.Nearest != "" {
		fmt.Fprintf(&b, "\nDid you mean '%s'?", e.Nearest)
	}
	return b.String()
}

// OpenError is returned by Parse when a configuration file can't be read.
type OpenError struct {
	File string
	Err  error
}

func (e *OpenError) Error() string {
	return fmt.Sprintf("Fatal error, can't open config file '%s': %v", e.File, ReasonOf(e.Err))
}

func (e *OpenError) Unwrap() error { return e.Err }

// UnknownError is returned by Set for a name that is no directive.
type UnknownError struct{ Name string }

func (e *UnknownError) Error() string {
	return fmt.Sprintf("ERR Unknown option or number of arguments for CONFIG SET - '%s'", e.Name)
}

// SetError is returned by Set when a value is refused; nothing was set then.
type SetError struct {
	Name   string
	Reason error
}

func (e *SetError) Error() string {
	return fmt.Sprintf("ERR CONFIG SET failed (possibly related to argument '%s') - %v", e.Name,
		e.Reason)
}

func (e *SetError) Unwrap() error { return e.Reason }
