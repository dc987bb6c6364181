// Package client is the RESP2 client of the tools and tests. It never repeats a command that may
// have run, and it tells of each command whether it was done, certainly not done, or may have been.
// A Conn speaks with one node; a Cluster follows redirects. TLS and logging in are left to the
// caller, in its Dial and its first commands.
package client

import (
	"errors"
	"fmt"
	"strings"

	"github.com/tidwall/resp"
)

// Outcome says what is known of a command.
type Outcome uint8

const (
	// Done: the command was run and answered.
	Done Outcome = iota
	// Failed: the command certainly did not run and never will.
	Failed
	// Unknown: it may have run, may run later, or may never run.
	Unknown
)

func (o Outcome) String() string { return [...]string{"done", "failed", "unknown"}[o] }

// MarshalText writes the outcome into histories.
func (o Outcome) MarshalText() ([]byte, error) { return []byte(o.String()), nil }

// UnmarshalText reads what MarshalText has written.
func (o *Outcome) UnmarshalText(text []byte) error {
	for _, known := range []Outcome{Done, Failed, Unknown} {
		if known.String() == string(text) {
			*o = known
			return nil
		}
	}
	return fmt.Errorf("client: there is no outcome %q", text)
}

// Reply is an answer and what it says.
type Reply struct {
	Value   resp.Value
	Outcome Outcome
	Err     error // the error reply, or what went wrong on the way
}

// Nil reports whether the answer is the null reply.
func (r Reply) Nil() bool { return r.Outcome == Done && r.Value.IsNull() }

// definite has the prefixes of error replies which say that a command certainly did not run.
var definite = []string{
	"MOVED ", "ASK ", "CLUSTERDOWN", "TRYAGAIN", "CROSSSLOT", "LOADING", "READONLY", "EXECABORT",
	"ERR ", "WRONGTYPE", "NOAUTH", "WRONGPASS", "NOSCRIPT", "MASTERDOWN", "BUSY", "OOM", "MISCONF",
	"UNBLOCKED ", "NOGROUP ", "BUSYGROUP ", "NOTRUN ",
}

// Judge returns the outcome of a command that got this error reply.
func Judge(text string) Outcome {
	for _, prefix := range definite {
		if strings.HasPrefix(text, prefix) {
			return Failed
		}
	}
	return Unknown
}

func judged(v resp.Value) Reply {
	if v.Type() == resp.Error {
		return Reply{Value: v, Outcome: Judge(v.String()), Err: errors.New(v.String())}
	}
	return Reply{Value: v, Outcome: Done}
}

// brokenError is a fault of the connection.
type brokenError struct{ err error }

func (e *brokenError) Error() string { return "connection: " + e.err.Error() }
func (e *brokenError) Unwrap() error { return e.err }

// Broken reports whether the connection cannot be used any more.
func Broken(r Reply) bool {
	var b *brokenError
	return errors.As(r.Err, &b)
}

// Moved reads the address out of a MOVED or ASK reply.
func Moved(r Reply) (addr string, ok bool) {
	if r.Err == nil {
		return "", false
	}
	f := strings.Fields(r.Err.Error())
	if len(f) == 3 && (f[0] == "MOVED" || f[0] == "ASK") {
		return f[2], true
	}
	return "", false
}
