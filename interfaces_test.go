package isergate_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

// interfaceUses is what the source says about the module's interfaces, which it names as path.Name.
type interfaceUses struct {
	embeds map[string][]string // has every interface
	pins   []string            // of declarations var _ Interface = value
	tests  map[token.Pos]string
}

const anonymous = "anonymous"

// read adds a file of the package at pkgPath.
func (u *interfaceUses) read(pkgPath string, file *ast.File) {
	imports := map[string]string{}
	for _, spec := range file.Imports {
		imported := strings.Trim(spec.Path.Value, `"`)
		if spec.Name != nil {
			imports[spec.Name.Name] = imported
		} else {
			imports[path.Base(imported)] = imported
		}
	}
	name := func(x ast.Expr) string {
		if _, ok := x.(*ast.InterfaceType); ok {
			return anonymous
		}
		if from, name, ok := strings.Cut(types.ExprString(x), "."); ok {
			return imports[from] + "." + name
		}
		return pkgPath + "." + types.ExprString(x)
	}
	tested := func(list ...ast.Expr) {
		for _, x := range list {
			if x != nil {
				u.tests[x.Pos()] = name(x)
			}
		}
	}
	for n := range ast.Preorder(file) {
		switch n := n.(type) {
		case *ast.TypeSpec:
			if declared, ok := n.Type.(*ast.InterfaceType); ok {
				var embedded []string
				for _, field := range declared.Methods.List {
					embedded = append(embedded, name(field.Type))
				}
				u.embeds[name(n.Name)] = embedded
			}
		case *ast.ValueSpec:
			if n.Names[0].Name == "_" && n.Type != nil {
				u.pins = append(u.pins, name(n.Type))
			}
		case *ast.TypeAssertExpr:
			tested(n.Type)
		case *ast.CaseClause:
			tested(n.List...)
		case *ast.CallExpr: // such as errors.AsType
			if generic, ok := n.Fun.(*ast.IndexExpr); ok {
				tested(generic.Index)
			}
		}
	}
}

// pinned returns the interfaces that have a compile-time check, also through one that embeds them.
func (u *interfaceUses) pinned() map[string]bool {
	all := map[string]bool{}
	for queue := u.pins; len(queue) > 0; queue = queue[1:] {
		if !all[queue[0]] {
			all[queue[0]] = true
			queue = append(queue, u.embeds[queue[0]]...)
		}
	}
	return all
}

// A type assertion still compiles after a method is renamed, and then turns its feature off.
func TestOptionalInterfacesArePinned(t *testing.T) {
	u, files := interfaceUses{embeds: map[string][]string{}, tests: map[token.Pos]string{}}, token.NewFileSet()
	for _, p := range linked(listPackages(t)) {
		sources, _ := filepath.Glob(strings.TrimPrefix(p.ImportPath, module+"/") + "/*.go") // the pattern is valid
		for _, source := range sources {
			if strings.HasSuffix(source, "_test.go") {
				continue
			}
			file, err := parser.ParseFile(files, source, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			u.read(p.ImportPath, file)
		}
	}
	// The real types of these are private to packages errors, fmt and runtime.
	u.pins = append(u.pins, module+"/cluster.joinedError", module+"/internal/jobs.joinedError", module+"/internal/jobs.wrappedError", module+"/cache/vfs.addressedPanic")
	pinned, checked := u.pinned(), 0
	for at, name := range u.tests {
		_, ours := u.embeds[name]
		switch {
		case name == anonymous:
			t.Errorf("%s: give the interface a name, and pin its real type with var _ NAME = ...", files.Position(at))
		case ours && !pinned[name]:
			t.Errorf("%s: pin the real type with var _ %s = ...", files.Position(at), path.Base(name))
		case ours:
			checked++
		}
	}
	if checked == 0 {
		t.Error("found no test for an interface")
	}
}
