package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/isergate/isergate/internal/testtier"
)

// index holds what the source says about tiers.
type index struct {
	files  *token.FileSet
	tests  map[testtier.Tier][]string // "./package TestName"
	faults []error
}

// declaration is a top-level function, variable or constant.
type declaration struct {
	tiers   []testtier.Tier // that it names
	uses    []types.Object
	reached bool // by a test
}

// scan reads the test files of a module, whatever their build tags.
func scan(module fs.FS) (*index, error) {
	x := &index{files: token.NewFileSet(), tests: map[testtier.Tier][]string{}}
	packages := map[string][]*ast.File{} // by directory and package name
	err := fs.WalkDir(module, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && ignored.MatchString(name) {
			return fs.SkipDir
		}
		if !strings.HasSuffix(name, "_test.go") {
			return nil
		}
		text, err := fs.ReadFile(module, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(x.files, name, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		key := path.Join(path.Dir(name), file.Name.Name)
		packages[key] = append(packages[key], file)
		return nil
	})
	for _, key := range slices.Sorted(maps.Keys(packages)) {
		x.addPackage("./"+path.Dir(key), packages[key])
	}
	return x, err
}

var ignored = regexp.MustCompile(`^\..|^internal/testtier$|/(testdata|node_modules)$`)

// addPackage puts each test in the tiers that it names, directly or through other declarations.
func (x *index) addPackage(dir string, files []*ast.File) {
	// Only the names that these files declare matter, so errors about the others are ignored.
	info := &types.Info{Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}}
	_, _ = (&types.Config{Error: func(error) {}}).Check(dir, x.files, files, info)
	declared := map[types.Object]*declaration{}
	var tests []types.Object
	for _, file := range files {
		ast.Inspect(file, func(node ast.Node) bool {
			switch n := node.(type) {
			case *ast.FuncDecl:
				declared[info.Defs[n.Name]] = x.read(n, info)
				if n.Recv == nil && strings.HasPrefix(n.Name.Name, "Test") && n.Name.Name != "TestMain" {
					tests = append(tests, info.Defs[n.Name])
				}
			case *ast.ValueSpec:
				d := x.read(n, info)
				for _, name := range n.Names {
					declared[info.Defs[name]] = d
				}
			default:
				return true
			}
			return false
		})
	}
	delete(declared, nil) // declared twice, under different build tags
	for _, test := range tests {
		for tier := range reach(test, declared) {
			x.tests[tier] = append(x.tests[tier], dir+" "+test.Name())
		}
	}
	for object, d := range declared {
		if len(d.tiers) > 0 && !d.reached {
			x.fault(object.Pos(), "%s names a tier, but no test was found to use it: name the tier in the test", object.Name())
		}
	}
}

// reach returns the tiers of a test.
func reach(test types.Object, declared map[types.Object]*declaration) map[testtier.Tier]bool {
	tiers, seen := map[testtier.Tier]bool{}, map[*declaration]bool{}
	for queue := []types.Object{test}; len(queue) > 0; queue = queue[1:] {
		if d := declared[queue[0]]; d != nil && !seen[d] {
			seen[d], d.reached = true, true
			queue = append(queue, d.uses...)
			for _, tier := range d.tiers {
				tiers[tier] = true
			}
		}
	}
	return tiers
}

func (x *index) read(node ast.Node, info *types.Info) *declaration {
	d := new(declaration)
	for node := range ast.Preorder(node) {
		switch n := node.(type) {
		case *ast.Ident:
			d.uses = append(d.uses, info.Uses[n])
		case *ast.SelectorExpr:
			if from, ok := n.X.(*ast.Ident); ok && from.Name == "testtier" && slices.Contains(testtier.All, tierOf(n.Sel.Name)) {
				d.tiers = append(d.tiers, tierOf(n.Sel.Name))
			}
		case *ast.BasicLit:
			if text, _ := strconv.Unquote(n.Value); selectsTests(text) {
				x.fault(n.Pos(), "no make target finds a test that reads %s itself: use internal/testtier", text)
			}
		}
	}
	return d
}

// tierOf returns the tier that a name of package testtier stands for, if it stands for one.
func tierOf(name string) testtier.Tier {
	switch {
	case name == "Seeds":
		return testtier.Soak
	case strings.HasSuffix(name, "Release"):
		return testtier.Releases
	}
	return testtier.Tier(strings.ToLower(name))
}

var releases = testtier.EveryRelease()

func selectsTests(variable string) bool {
	return variable == testtier.SeedsVariable ||
		slices.ContainsFunc(releases, func(r testtier.Release) bool { return r.Variable == variable }) ||
		slices.ContainsFunc(testtier.All, func(tier testtier.Tier) bool { return tier.Variable() == variable })
}

func (x *index) fault(at token.Pos, format string, args ...any) {
	x.faults = append(x.faults, fmt.Errorf("%s: %s", x.files.Position(at), fmt.Sprintf(format, args...)))
}
