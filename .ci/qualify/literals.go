package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// declaration is a top-level function, method, variable or constant of a package's tests.
type declaration struct {
	node     ast.Node
	literals []string
	uses     []*declaration
	reached  bool // by a test
}

var entryPoint = regexp.MustCompile(`^(Test|Fuzz|Benchmark)`)

// literalsByTest returns the strings that each test contains, or reaches through other declarations,
// and that may name an input. Declarations that no test reaches, such as TestMain, count for all tests.
func literalsByTest(positions *token.FileSet, files []*ast.File) map[string][]string {
	all, tests := declarations(positions, files)
	literals := map[string][]string{}
	for name, roots := range tests {
		literals[name] = reach(roots)
	}
	common := reach(slices.DeleteFunc(all, func(d *declaration) bool { return d.reached }))
	for name := range literals {
		literals[name] = append(literals[name], common...)
	}
	return literals
}

// declarations links each declaration to those that it may use.
func declarations(positions *token.FileSet, files []*ast.File) (all []*declaration, tests map[string][]*declaration) {
	byName, byPosition := map[string][]*declaration{}, map[token.Pos]*declaration{}
	tests = map[string][]*declaration{}
	declare := func(node ast.Node, names ...*ast.Ident) {
		d := &declaration{node: node, literals: literalsIn(node)}
		all = append(all, d)
		for _, name := range names {
			byName[name.Name], byPosition[name.Pos()] = append(byName[name.Name], d), d
			if entryPoint.MatchString(name.Name) && name.Name != "TestMain" {
				tests[name.Name] = byName[name.Name]
			}
		}
	}
	for _, file := range files {
		ast.Inspect(file, func(node ast.Node) bool {
			switch n := node.(type) {
			case *ast.FuncDecl:
				declare(n, n.Name)
			case *ast.ValueSpec:
				declare(n, n.Names...)
			default:
				return true
			}
			return false
		})
	}
	if !slices.ContainsFunc(all, func(d *declaration) bool { return len(d.literals) > 0 }) {
		return all, tests // there is nothing to reach
	}
	// Imports are not loaded, so some names stay unresolved. Those, and the methods of interfaces,
	// stand for every declaration of that name.
	info := &types.Info{Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}}
	_, _ = (&types.Config{Error: func(error) {}}).Check("", positions, files, info)
	for _, d := range all {
		for node := range ast.Preorder(d.node) {
			name, ok := node.(*ast.Ident)
			if !ok || byName[name.Name] == nil || info.Defs[name] != nil {
				continue
			}
			object := info.Uses[name]
			if object != nil && byPosition[object.Pos()] != nil {
				d.uses = append(d.uses, byPosition[object.Pos()])
			} else if _, isMethod := object.(*types.Func); isMethod || object == nil {
				d.uses = append(d.uses, byName[name.Name]...)
			}
		}
	}
	return all, tests
}

func reach(roots []*declaration) (literals []string) {
	seen := map[*declaration]bool{}
	for queue := slices.Clone(roots); len(queue) > 0; queue = queue[1:] {
		if d := queue[0]; !seen[d] {
			seen[d], d.reached = true, true
			literals, queue = append(literals, d.literals...), append(queue, d.uses...)
		}
	}
	return literals
}

// goTest stands for the arguments "go" and "test" of one call.
const goTest = "go test"

// literalsIn returns the strings that may name a document, a path outside the package, or Go's tool.
func literalsIn(root ast.Node) (literals []string) {
	previous := ""
	for node := range ast.Preorder(root) {
		literal, ok := node.(*ast.BasicLit)
		if !ok || literal.Kind != token.STRING {
			continue
		}
		text, _ := strconv.Unquote(literal.Value) // the parser has checked it
		if previous == "go" && text == "test" {
			text = goTest
		}
		if strings.Contains(text, ".md") || leavesPackage(text) {
			literals = append(literals, text)
		}
		previous = text
	}
	return literals
}

func leavesPackage(literal string) bool {
	if literal == "go" || literal == ".." {
		return true
	}
	return slices.ContainsFunc([]string{"../", "go build", "go run", goTest}, func(s string) bool { return strings.Contains(literal, s) })
}
