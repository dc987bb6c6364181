package redoubt_test

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const commandPackage = module + "/fsm/command"

// TestNoTestOnNameOrGroup: what the server does with a command follows from the flags and fields of
// its declaration. No code of the server compares the name, container or group of a command.Spec
// with a constant, except where ACL categories are derived.
func TestNoTestOnNameOrGroup(t *testing.T) {
	const exception = "deriveCategories"
	src := loadServer(t)
	excepted := 0
	for _, p := range src.packages {
		if p.ImportPath != commandPackage && !slices.Contains(p.Deps, commandPackage) {
			continue
		}
		var files []*ast.File
		for _, name := range p.GoFiles {
			files = append(files, src.parse(t, filepath.Join(p.Dir, name), nil))
		}
		src.findNameTests(t, p.ImportPath, files, func(function string, at token.Position) {
			if p.ImportPath == commandPackage && function == exception {
				excepted++
				return
			}
			t.Errorf("%s: a test on a command's name or group; declare a flag or a field", at)
		})
	}
	if excepted == 0 {
		t.Errorf("nothing is found in %s, which does compare groups", exception)
	}
}

// TestNameTestsAreFound shows the search one case of each kind, and some that are allowed.
func TestNameTestsAreFound(t *testing.T) {
	const text = `package sample
import ("slices"; "strings"; "` + commandPackage + `")
const get = "get"
type user struct{ Name string }
func f(s *command.Spec, op struct{ Spec command.Spec }, u user, taken map[string]bool) {
	_ = s.Name == "get" // found
	_ = "list" != op.Spec.Group // found
	_ = s.Container == get // found
	_ = strings.ToUpper(s.Name) == "GET" // found
	_ = strings.HasPrefix(s.Name, "x") // found
	_ = command.EqualFold([]byte(s.Name), "GET") // found
	_ = slices.Contains([]string{"get"}, s.Name) // found
	_ = map[string]bool{"get": true}[s.Name] // found
	switch s.Name { case "get": } // found
	group := s.Group
	_ = group == "list" // found
	_ = s.Container == ""
	_ = s.Name == op.Spec.Name
	_ = u.Name == "default"
	_ = taken[s.Name]
}`
	var got, want []int
	for i, line := range strings.Split(text, "\n") {
		if strings.HasSuffix(line, "// found") {
			want = append(want, i+1)
		}
	}
	src := loadServer(t)
	src.findNameTests(t, "sample", []*ast.File{src.parse(t, "sample.go", text)},
		func(_ string, at token.Position) { got = append(got, at.Line) })
	if !slices.Equal(got, want) {
		t.Errorf("found in lines %v, want %v", got, want)
	}
}

// serverSource is the packages of redoubt-server, those that it imports included.
type serverSource struct {
	packages []listedPackage
	fset     *token.FileSet
	importer types.Importer
}

// listedPackage is what go list says of a package.
type listedPackage struct {
	ImportPath, Dir, Export string
	GoFiles, Deps           []string
}

func loadServer(t *testing.T) *serverSource {
	t.Helper()
	out, err := exec.Command("go", "list", "-deps", "-export", "-buildvcs=false",
		"-json=ImportPath,Dir,Export,GoFiles,Deps", "./cmd/redoubt-server").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	src := &serverSource{fset: token.NewFileSet()}
	exports := map[string]string{}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p listedPackage
		if err := d.Decode(&p); err != nil {
			t.Fatal(err)
		}
		src.packages, exports[p.ImportPath] = append(src.packages, p), p.Export
	}
	src.importer = importer.ForCompiler(src.fset, "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(exports[path])
	})
	return src
}

func (src *serverSource) parse(t *testing.T, path string, text any) *ast.File {
	t.Helper()
	file, err := parser.ParseFile(src.fset, path, text, 0)
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// findNameTests reports each test on a name or group in a package, with the function it stands in.
func (src *serverSource) findNameTests(
	t *testing.T, path string, files []*ast.File, report func(function string, at token.Position),
) {
	t.Helper()
	search := nameSearch{names: map[types.Object]bool{}, info: &types.Info{
		Types: map[ast.Expr]types.TypeAndValue{},
		Defs:  map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{},
	}}
	config := types.Config{Importer: src.importer}
	pkg, err := config.Check(path, src.fset, files, search.info)
	if err == nil && path != commandPackage {
		pkg, err = src.importer.Import(commandPackage)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"Name", "Container", "Group"} {
		field, _, _ := types.LookupFieldOrMethod(pkg.Scope().Lookup("Spec").Type(), true, pkg, name)
		if field == nil {
			t.Fatalf("command.Spec has no field %s", name)
		}
		search.names[field] = true
	}
	for _, file := range files {
		for _, decl := range file.Decls {
			function := ""
			if f, ok := decl.(*ast.FuncDecl); ok {
				function = f.Name.Name
			}
			for n := range ast.Preorder(decl) {
				if search.isTest(n) {
					report(function, src.fset.Position(n.Pos()))
				}
			}
		}
	}
}

// nameSearch looks at the nodes of a package in the order of the source.
type nameSearch struct {
	info  *types.Info
	names map[types.Object]bool // the fields of Spec, and the variables that were set to them
}

// isTest reports whether n compares a name with a constant. It notes variables that get a name.
func (s *nameSearch) isTest(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.AssignStmt:
		for i, value := range n.Rhs {
			if id, ok := n.Lhs[i].(*ast.Ident); ok && s.isName(value) {
				s.names[s.info.ObjectOf(id)] = true
			}
		}
	case *ast.BinaryExpr:
		return (n.Op == token.EQL || n.Op == token.NEQ) && s.hasBoth(n.X, n.Y)
	case *ast.IndexExpr:
		return s.hasBoth(n.X, n.Index)
	case *ast.CallExpr:
		return s.info.TypeOf(n) == types.Typ[types.Bool] && s.hasBoth(n.Args...)
	case *ast.SwitchStmt:
		return slices.ContainsFunc(n.Body.List, func(c ast.Stmt) bool {
			return s.isName(n.Tag) && slices.ContainsFunc(c.(*ast.CaseClause).List, s.isConstant)
		})
	}
	return false
}

func (s *nameSearch) hasBoth(all ...ast.Expr) bool {
	return slices.ContainsFunc(all, s.isName) && slices.ContainsFunc(all, s.isConstant)
}

// isName reports whether e is a name or group, perhaps converted or in another case.
func (s *nameSearch) isName(e ast.Expr) bool {
	switch e := ast.Unparen(e).(type) {
	case *ast.Ident:
		return s.names[s.info.Uses[e]]
	case *ast.SelectorExpr:
		return s.isName(e.Sel)
	case *ast.CallExpr:
		kind := types.TypeString(s.info.TypeOf(e), nil)
		return (kind == "string" || kind == "[]byte") && len(e.Args) == 1 && s.isName(e.Args[0])
	}
	return false
}

// isConstant reports whether e is a constant text that is not empty, perhaps converted, or a
// literal slice or map with one.
func (s *nameSearch) isConstant(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.CompositeLit:
		return slices.ContainsFunc(e.Elts, s.isConstant)
	case *ast.KeyValueExpr:
		return s.isConstant(e.Key)
	case *ast.CallExpr:
		return s.info.Types[e.Fun].IsType() && s.isConstant(e.Args[0])
	}
	v := s.info.Types[e].Value
	return v != nil && v.Kind() == constant.String && constant.StringVal(v) != ""
}
