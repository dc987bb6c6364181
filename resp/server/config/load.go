package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/redoubtdb/redoubt/resp"
)

// Stdin is the name under which Parse asks readFile for standard input.
const Stdin = "-"

// Check finds the faults of a configuration that this package cannot see. The configuration lacks
// the lines that are known to be wrong.
type Check func(*Config) Faults

// Parse reads redis-server's command line, without the program's name: an optional configuration
// file, an optional "-" for standard input, then options "--name value...". Later settings win. The
// error is Faults, with those of the checks, or an OpenError about the main file.
func Parse(
	args []string, readFile func(name string) ([]byte, error), checks ...Check,
) (*Config, []Notice, error) {
	line, err := splitArgs(args)
	if err != nil {
		return nil, nil, err
	}
	l := newLoader(readFile)
	l.config.startDir, _ = os.Getwd() // absoluteDir fails if it is needed and unknown
	file, err := l.source(line)
	if err == nil {
		err = l.loadAll(file)
	}
	if err != nil {
		return nil, nil, err
	}
	for _, check := range checks {
		l.faults = append(l.faults, check(l.config)...)
	}
	if len(l.faults) > 0 {
		return nil, nil, l.faults
	}
	return l.config, l.config.Notices(), nil
}

// Reread returns the configuration that a start would read now, without its wrong lines.
func (c *Config) Reread() (*Config, error) {
	if c.File == "" {
		return c.reload("")
	}
	file, err := c.readFile(c.File)
	if err != nil {
		return nil, err
	}
	return c.reload(string(file))
}

// reload is Reread with this content of the main file. It fails if an included file is unreadable.
func (c *Config) reload(file string) (*Config, error) {
	l := newLoader(c.readFile)
	l.config.File, l.config.afterFile, l.base = c.File, c.afterFile, c.startDir
	if err := l.loadAll(file); err != nil {
		return nil, err
	}
	for _, fault := range l.faults {
		if _, ok := errors.AsType[*OpenError](fault); ok {
			return nil, fault
		}
	}
	return l.config, nil
}

// loader fills a Config that is not shared yet.
type loader struct {
	config  *Config
	base    string // where a relative dir begins; "": at the working directory
	depth   int    // of include
	circles bool   // the includes have been too deep
	faults  Faults

	databases map[string]string // the value of that directive, by each of its names
}

func newLoader(readFile func(name string) ([]byte, error)) *loader {
	l := &loader{config: Default(), databases: map[string]string{}}
	l.config.readFile = readFile
	return l
}

// loadAll reads the main file's content and what follows it. Redis takes both for one text, in
// which the line numbers of errors count. It returns an error only if it cannot go on. Others are
// in l.faults.
func (l *loader) loadAll(file string) error {
	l.load("", file+l.config.afterFile)
	l.config.noticeOverriddenSecrets()
	if err := l.absoluteDir(); err != nil {
		return err
	}
	l.config.defaultMode()
	l.chooseDatabases()
	l.config.defaultDatabases()
	l.config.derive()
	for _, err := range []error{l.config.checkReplicaOf(), l.config.checkStandalone()} {
		if err != nil {
			l.faults = append(l.faults, &FileError{Reason: err.Error()})
		}
	}
	return nil
}

func (c *Config) checkReplicaOf() error {
	switch {
	case c.str("replicaof") == "":
		return nil
	case c.Standalone.Alone:
		return errAloneReplicaOf
	}
	return errReplicaOf
}

// source returns the content of the main file, and notes standard input and the options.
func (l *loader) source(line commandLine) (file string, err error) {
	if line.file != "" {
		path, err := filepath.Abs(line.file)
		if err != nil {
			return "", &OpenError{File: line.file, Err: err}
		}
		l.config.File = path
		if file, err = l.read(path); err != nil {
			return "", err
		}
	}
	if line.stdin {
		content, err := l.read(Stdin)
		if err != nil {
			return "", err
		}
		l.config.afterFile = "\n" + content
	}
	if line.options != "" {
		l.config.afterFile += "\n" + line.options
	}
	return file, nil
}

func (l *loader) read(name string) (string, error) {
	content, err := l.config.readFile(name)
	if err != nil {
		return "", &OpenError{File: name, Err: err}
	}
	return string(content), nil
}

// load reads the lines of a file, which is named as in FileError, and notes the wrong ones.
func (l *loader) load(file, text string) {
	for i, line := range strings.Split(text, "\n") {
		line = strings.Trim(line, " \t\r\n")
		if line == "" || line[0] == '#' {
			continue
		}
		words, ok := SplitWords(line)
		e, err := Extra{Words: words, File: file, Line: i + 1}, error(errQuotes)
		switch {
		case i == 0 && HasByteOrderMark(line):
			err = ErrByteOrder
		case ok:
			err = l.line(e)
		}
		if err != nil {
			l.faults = append(l.faults, l.fault(e, line, err))
		}
	}
}

// HasByteOrderMark reports whether a text begins with that mark of UTF-8 or UTF-16.
func HasByteOrderMark(text string) bool {
	return strings.HasPrefix(text, "\ufeff") || strings.HasPrefix(text, "\xff\xfe") ||
		strings.HasPrefix(text, "\xfe\xff")
}

// fault adds the line to an error, unless the error is about another file.
func (l *loader) fault(e Extra, line string, err error) error {
	if _, ok := errors.AsType[*OpenError](err); ok {
		return err
	}
	f := &FileError{File: e.File, Line: e.Line, Text: line, Reason: err.Error()}
	if len(e.Words) == 0 {
		return f
	}
	name, reg := e.Words[0], l.config.reg
	if i, ok := reg.find(name); ok && len(e.Words) == 2 {
		f.Nearest = resp.Nearest(e.Words[1], slices.Values(reg.list[i].words))
	} else if err == errDirective && !has(lineNames, name) {
		f.Nearest = reg.nearest(name)
	}
	if name == "rename-command" || f.Nearest == "rename-command" {
		return e.Fault(f.Reason, f.Nearest)
	}
	return f
}

func (l *loader) line(e Extra) error {
	if len(e.Words) == 0 {
		return nil
	}
	e.Words[0] = strings.ToLower(e.Words[0])
	if i, ok := l.config.reg.find(e.Words[0]); ok {
		err := l.set(i, e.Words[1:])
		if l.config.reg.list[i].name == "databases" {
			l.databases[e.Words[0]] = l.config.text[i]
		}
		return err
	}
	return l.other(e)
}

// set gives directive i the words of one line.
func (l *loader) set(i int, words []string) error {
	c := l.config
	d := &c.reg.list[i]
	several := d.flags&multi != 0 || d.name == "cluster-slot-stats-enabled" // as in Redis 8
	if !several && len(words) != 1 {
		return errWordCount
	}
	if several && len(words) == 1 && words[0] != "" {
		split, ok := SplitWords(words[0])
		if !ok {
			return errQuotes
		}
		words = split
	}
	value, err := d.read(c.before(i, c.given[i]), l.withStandIns(d, words))
	if err != nil {
		return err
	}
	c.text[i], c.given[i] = value, true
	if l.depth > 0 {
		c.included[i] = value
	}
	return nil
}

// other handles a line whose first word is no directive.
func (l *loader) other(e Extra) error {
	switch n := len(e.Words); {
	case e.Words[0] == "include" && n == 2:
		return l.include(e.Words[1])
	case e.Words[0] == "rename-command" && n == 3, has("user role", e.Words[0]) && n >= 2:
		l.config.Extras = append(l.config.Extras, e)
		return nil
	case e.Words[0] == "loadmodule" && n >= 2:
		return l.loadModule(e.Words[1])
	case isForeign(e.Words[0]):
		return l.foreign(e.Words)
	case e.Words[0] == "sentinel":
		return errSentinel
	case strings.Contains(e.Words[0], "."):
		if n < 2 {
			return errModuleValue
		}
		return errModule
	}
	return errDirective
}

// absoluteDir makes dir absolute, as CONFIG GET prints it.
func (l *loader) absoluteDir() error {
	i, _ := l.config.reg.find("dir")
	path, err := filepath.Abs(l.config.text[i])
	if err != nil {
		return fmt.Errorf("working directory: %w", err)
	}
	l.config.text[i] = path
	return nil
}

// ReasonOf is the operating system's words for an error, without the operation and path Go puts
// before them.
func ReasonOf(err error) string {
	if number, ok := errors.AsType[syscall.Errno](err); ok {
		s := number.Error()
		return strings.ToUpper(s[:1]) + s[1:]
	}
	if errors.Is(err, fs.ErrNotExist) {
		return "No such file or directory"
	}
	return err.Error()
}
