package mutant

import (
	"cmp"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/jepsen/stall"
)

// stalling are the packages whose goroutines may stall: those that act on who leads, or on the map.
var stalling = []string{
	"PACKAGE/github.com/hashicorp/raft", "shardgroup/replica", "shardgroup", "metaraft",
	"shardgroup/migrate", "shardgroup/verify", "shardgroup/forward",
	"cmd/redoubt-server/node", "metaraft/identity", "metaraft/process", "metaraft/topology",
	"metaraft/agent", "metaraft/membership", "metaraft/recovery",
}

// forStalls are the changes that the build needs besides the calls.
var forStalls = Mutant{Name: "stalls", edits: []edit{
	{"jepsen/stall/stall.go", "const Enabled = false", "const Enabled = true"},
	// This hides a known fault, which would end a run now and then: if the library is shut down
	// while this channel is full, it leaves goroutines behind.
	{"PACKAGE/github.com/hashicorp/raft/api.go", "*verifyFuture, 64)", "*verifyFuture, 4096)"},
	// Virtual time has to pass while goroutines wait for a mutex whose holder stalls.
	{"PACKAGE/runtime/runtime2.go", idleTable, idleTable + "waitReasonSyncMutexLock: true, " +
		"waitReasonSyncRWMutexRLock: true, waitReasonSyncRWMutexLock: true,"},
}}

// idleTable begins the runtime's list of the waits during which virtual time may pass.
const idleTable = "var isIdleInSynctest = [len(waitReasonStrings)]bool{"

// BuildWithStalls compiles the tests of a package into the file out, with calls of stall.Point.
func BuildWithStalls(source, work, out, pkg string, mutants ...Mutant) error {
	c, err := plantWithStalls(source, mutants)
	if err != nil {
		return err
	}
	return c.runGo(work, "test", "-c", "-trimpath", "-vet=off", "-o", out, "./"+pkg)
}

// plantWithStalls makes the edits of mutants first: they would not fit once the calls are added.
func plantWithStalls(source string, mutants []Mutant) (*changes, error) {
	c, err := plant(source, append([]Mutant{forStalls}, mutants...))
	if err != nil {
		return nil, err
	}
	places := 0
	for _, name := range stalling {
		if err := c.addStalls(name, &places); err != nil {
			return nil, fmt.Errorf("adding stalls to %s: %w", name, err)
		}
	}
	if places > stall.MaxPlaces {
		return nil, errors.New("there are more statements than stall.MaxPlaces")
	}
	return c, nil
}

// addStalls changes the files of a package, except its tests. places counts the calls added.
func (c *changes) addStalls(pkg string, places *int) error {
	pattern, err := c.path(pkg + "/*.go")
	if err != nil {
		return err
	}
	paths, err := filepath.Glob(pattern)
	if len(paths) == 0 {
		return cmp.Or(err, fs.ErrNotExist)
	}
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		text, err := c.read(path)
		if err != nil {
			return err
		}
		if c.files[path], err = withStalls(text, places); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	return nil
}

// withStalls puts a call of stall.Point before each statement of a file. Lines keep their numbers.
func withStalls(text string, places *int) (string, error) {
	file, err := parser.ParseFile(token.NewFileSet(), "", text, parser.SkipObjectResolution)
	if err != nil {
		return "", err
	}
	starts := statementStarts(file)
	if len(starts) == 0 {
		return text, nil
	}
	var b strings.Builder
	copied := file.Name.End() - file.FileStart
	b.WriteString(text[:copied] + `; import _stall "` + modulePath + `/jepsen/stall"`)
	for _, start := range starts {
		at := start - file.FileStart
		fmt.Fprintf(&b, "%s_stall.Point(%d); ", text[copied:at], *places)
		copied = at
		*places++
	}
	return b.String() + text[copied:], nil
}

// statementStarts returns, in order, the places at which one more statement may stand.
func statementStarts(file *ast.File) (starts []token.Pos) {
	for node := range ast.Preorder(file) {
		var list []ast.Stmt
		switch n := node.(type) {
		case *ast.BlockStmt:
			list = n.List
		case *ast.CaseClause:
			list = n.Body
		case *ast.CommClause:
			list = n.Body
		}
		for _, s := range list {
			switch s.(type) {
			case *ast.CaseClause, *ast.CommClause:
			default:
				starts = append(starts, s.Pos())
			}
		}
	}
	slices.Sort(starts)
	return starts
}
