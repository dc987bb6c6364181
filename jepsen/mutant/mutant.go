// Package mutant plants known mistakes into redoubt-server, so that one can see whether the suite
// finds them.
//
// Each mistake is a file in patches, in the form of a diff against the source:
//
//	What the mistake is, in words.
//	faults: kill,partition
//	workloads: append,set
//	flags: -clients 20
//	within: 30s
//	--- shardgroup/read.go
//	-	the lines that are there
//	+	the lines that take their place
//	 	lines that stay
//	@@ begins another place of the same file
//
// Places are found by their text, which must stand in the file just once, so patches go on fitting
// when something else in the file changes. A file that does not exist is made of the lines added.
// The source is not touched: the compiler is given changed copies (go build -overlay).
//
// Some mistakes show too seldom among real processes. Their workload is "simulation": the random
// schedules of jepsen/sim/nemesis. For others there is a test that was written for them.
// Their patch names its package and the test in place of workloads, and so shows that it can fail:
//
//	test: shardgroup/replica TestBlankMemberDoesNotVote
//
// A file outside this module is named by "PACKAGE/", its import path and its name, as in
// PACKAGE/time/time.go. In this way Clock changes the standard library, since nothing else can set
// the clock of a single Go program.
//
// BuildWithStalls uses the same means to let goroutines stall (package stall).
package mutant

import (
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	slashpath "path"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

//go:embed patches clock
var patches embed.FS

// Among a mutant's workloads these two stand for tests.
const (
	Simulation = "simulation" // the random schedules
	OwnTest    = "test"       // one that was written for the mistake
)

// Finding begins the line that the random schedules print as soon as one of them has failed.
const Finding = "A FINDING: "

// Mutant is a planted mistake.
type Mutant struct {
	Name   string
	About  string
	Faults string // that bring it out, or "none"; without Test, as redoubt-jepsen names them
	edits  []edit

	Workloads []string // of redoubt-jepsen, that notice it soon
	Flags     []string // further flags for redoubt-jepsen, or with Test for the test program

	Within time.Duration // by when a run has to have noticed it; 0: by its end

	Package, Test string // that notices it, if no workload of real processes does
}

// edit replaces the text of one place.
type edit struct{ file, from, to string }

// All returns all mutants, by name.
func All() ([]Mutant, error) {
	return readPatches("patches")
}

// Named returns the mutants with these names, in the order of All.
func Named(wanted ...string) ([]Mutant, error) {
	all, err := All()
	if err != nil {
		return nil, err
	}
	for _, name := range wanted {
		if !slices.ContainsFunc(all, func(m Mutant) bool { return m.Name == name }) {
			return nil, fmt.Errorf("there is no mutant %q; there are %s", name, names(all))
		}
	}
	return slices.DeleteFunc(all, func(m Mutant) bool { return !slices.Contains(wanted, m.Name) }), nil
}

// Clock makes a server whose wall clock can be set: the file "clock" in its working directory says
// by how many seconds it is off. It is no mistake, but needed for one kind of fault.
func Clock() (Mutant, error) {
	all, err := readPatches("clock")
	if err != nil {
		return Mutant{}, err
	}
	return all[0], nil
}

// readPatches reads the patches of a directory.
func readPatches(dir string) (all []Mutant, err error) {
	files, err := patches.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, f := range files {
		text, err := patches.ReadFile(dir + "/" + f.Name())
		if err != nil {
			return nil, err
		}
		m, err := parse(string(text))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", f.Name(), err)
		}
		m.Name = strings.TrimSuffix(f.Name(), ".patch")
		all = append(all, m)
	}
	return all, nil
}

// parse reads a patch.
func parse(text string) (m Mutant, err error) {
	file := ""
	for n, line := range strings.Split(strings.TrimSuffix(text, "\n"), "\n") {
		name, begins := strings.CutPrefix(line, "--- ")
		faults, isFaults := strings.CutPrefix(line, "faults: ")
		workloads, isWorkloads := strings.CutPrefix(line, "workloads: ")
		flags, isFlags := strings.CutPrefix(line, "flags: ")
		test, isTest := strings.CutPrefix(line, "test: ")
		within, isWithin := strings.CutPrefix(line, "within: ")
		switch {
		case begins, strings.HasPrefix(line, "@@"):
			if begins {
				file = name
			}
			m.edits = append(m.edits, edit{file: file})
		case file == "" && isFaults:
			m.Faults = faults
		case file == "" && isWorkloads && workloads == Simulation:
			m.Workloads = []string{Simulation}
			m.Package, m.Test = "jepsen/sim/nemesis", "TestRandomSchedules"
		case file == "" && isTest:
			m.Workloads = []string{OwnTest}
			m.Package, m.Test, _ = strings.Cut(test, " ")
		case file == "" && isWorkloads:
			m.Workloads = strings.Split(workloads, ",")
		case file == "" && isFlags:
			m.Flags = strings.Fields(flags)
		case file == "" && isWithin:
			if m.Within, err = time.ParseDuration(within); err != nil {
				return m, err
			}
		case file == "":
			m.About = strings.TrimSpace(m.About + " " + line)
		default:
			if line == "" || !strings.Contains(" +-", line[:1]) {
				return m, fmt.Errorf("line %d begins with neither blank, + nor -", n+1)
			}
			e := &m.edits[len(m.edits)-1]
			if line[0] != '+' {
				e.from += line[1:] + "\n"
			}
			if line[0] != '-' {
				e.to += line[1:] + "\n"
			}
		}
	}
	if m.About == "" || m.Faults == "" || len(m.edits) == 0 {
		return m, errors.New("it needs a description, faults and places")
	}
	if m.Within != 0 && m.Test != "" {
		return m, errors.New("within is for workloads, and not for tests")
	}
	return m, nil
}

const modulePath = "github.com/redoubtdb/redoubt"

// Source returns the directory of this module, which holds the source that Build changes.
func Source() (string, error) {
	out, err := exec.Command("go", "list", "-m", "-f", "{{.Path}} {{.Dir}}").Output()
	path, dir, _ := strings.Cut(strings.TrimSpace(string(out)), " ")
	if err != nil || path != modulePath {
		return "", errors.New("mutants are built from source: run this in Redoubt's repository")
	}
	return dir, nil
}

// Build compiles redoubt-server with planted mistakes into the file out. Changed copies of the
// source go into the directory work.
func Build(source, work, out string, mutants ...Mutant) error {
	// With the flags of make build, so that what is not changed need not be compiled once more.
	return compile(source, work, mutants, "build", "-trimpath", "-o", out, "./cmd/redoubt-server")
}

// BuildTests does the same with the tests of a mutant's package, which run in its directory.
func BuildTests(source, work, out string, m Mutant) error {
	return compile(source, work, []Mutant{m}, "test", "-c", "-trimpath", "-o", out, "./"+m.Package)
}

// changes are the files that mutants change.
type changes struct {
	source    string            // directory of this module
	files     map[string]string // their new texts, by path
	libraries map[string]string // directories of other modules with changed files, by module
}

// plant makes the edits of mutants.
func plant(source string, mutants []Mutant) (*changes, error) {
	c := &changes{source, make(map[string]string), make(map[string]string)}
	for _, m := range mutants {
		for _, e := range m.edits {
			if err := c.apply(e); err != nil {
				return nil, fmt.Errorf("%s: %w", m.Name, err)
			}
		}
	}
	return c, nil
}

// compile plants mutants, and runs a command of go on the result.
func compile(source, work string, mutants []Mutant, command string, args ...string) error {
	c, err := plant(source, mutants)
	if err != nil {
		return err
	}
	if err := c.runGo(work, command, args...); err != nil {
		return fmt.Errorf("building %s: %w", names(mutants), err)
	}
	return nil
}

// runGo runs a command of go, which reads the changed copies.
func (c *changes) runGo(work, command string, args ...string) error {
	flags, err := c.write(work)
	if err != nil {
		return err
	}
	cmd := exec.Command("go", slices.Concat([]string{command}, flags, args)...)
	cmd.Dir = c.source
	if text, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, text)
	}
	return nil
}

// write writes the changed copies, and returns the flags with which go reads them.
func (c *changes) write(work string) (flags []string, err error) {
	if flags, err = c.copyLibraries(work); err != nil {
		return nil, err
	}
	overlay := struct{ Replace map[string]string }{make(map[string]string)}
	for path, text := range c.files {
		copied := filepath.Join(work, strings.ReplaceAll(path, "/", "-"))
		if err := os.WriteFile(copied, []byte(text), 0o644); err != nil {
			return nil, err
		}
		overlay.Replace[path] = copied
	}
	text, err := json.Marshal(overlay)
	if err != nil {
		return nil, err
	}
	list := filepath.Join(work, "overlay.json")
	return append(flags, "-overlay", list), os.WriteFile(list, text, 0o644)
}

// copyLibraries makes changed copies of whole modules: an overlay cannot replace their files.
func (c *changes) copyLibraries(work string) (flags []string, err error) {
	if len(c.libraries) == 0 {
		return nil, nil
	}
	list := filepath.Join(work, "go.mod")
	for _, name := range []string{"go.mod", "go.sum"} {
		text, err := os.ReadFile(filepath.Join(c.source, name))
		if err != nil {
			return nil, err
		}
		if err := os.WriteFile(filepath.Join(work, name), text, 0o644); err != nil {
			return nil, err
		}
	}
	for module, dir := range c.libraries {
		copied := filepath.Join(work, strings.ReplaceAll(module, "/", "-"))
		if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
			return nil, err
		}
		for path, text := range c.files {
			if inside, ok := strings.CutPrefix(path, dir+"/"); ok {
				delete(c.files, path)
				if err := os.WriteFile(filepath.Join(copied, inside), []byte(text), 0o644); err != nil {
					return nil, err
				}
			}
		}
		edit := exec.Command("go", "mod", "edit", "-replace", module+"="+copied, list)
		if text, err := edit.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("replacing %s: %w\n%s", module, err, text)
		}
	}
	return []string{"-modfile", list}, nil
}

// apply makes an edit.
func (c *changes) apply(e edit) error {
	path, err := c.path(e.file)
	if err != nil {
		return err
	}
	text, err := c.read(path)
	if err != nil && (e.from != "" || !errors.Is(err, fs.ErrNotExist)) {
		return err
	}
	if n := strings.Count(text, e.from); n != 1 {
		return fmt.Errorf("it does not fit any more: %s has this %d times, not once:\n%s",
			e.file, n, e.from)
	}
	c.files[path] = strings.Replace(text, e.from, e.to, 1)
	return nil
}

// path finds a file by the name that it has in a patch.
func (c *changes) path(file string) (string, error) {
	inside, ok := strings.CutPrefix(file, "PACKAGE/")
	if !ok {
		return filepath.Join(c.source, file), nil
	}
	dir, err := c.library(slashpath.Dir(inside))
	return filepath.Join(dir, slashpath.Base(inside)), err
}

// read returns the text of a file, with the changes so far.
func (c *changes) read(path string) (string, error) {
	if text, changed := c.files[path]; changed {
		return text, nil
	}
	text, err := os.ReadFile(path)
	return string(text), err
}

// library finds the directory of a package of others, and notes its module. The standard library
// has none.
func (c *changes) library(name string) (dir string, err error) {
	list := exec.Command("go", "list", "-f",
		"{{.Dir}}\n{{with .Module}}{{.Path}}\n{{.Dir}}{{end}}", name)
	list.Dir = c.source
	out, err := list.Output()
	if err != nil {
		return "", fmt.Errorf("finding %s: %w", name, err)
	}
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	if len(lines) == 3 {
		c.libraries[lines[1]] = lines[2]
	}
	return lines[0], nil
}

func names(mutants []Mutant) string {
	var all []string
	for _, m := range mutants {
		all = append(all, m.Name)
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}
