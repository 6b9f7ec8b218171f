package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/commands"
)

func sourceFiles(pattern string) []string {
	files, _ := filepath.Glob(pattern) // the callers' patterns are valid
	return slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") })
}

func TestPackagesAndTypesStaySmall(t *testing.T) {
	const maxInMain, maxFiles, maxMethods = 12, 40, 80
	if n := len(sourceFiles("*.go")); n > maxInMain {
		t.Errorf("package main has %d source files: commands belong in internal/*cmd", n)
	}
	files, methods := map[string]int{}, map[string]int{}
	for _, name := range slices.Concat(sourceFiles("*.go"), sourceFiles("internal/*/*.go")) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files[file.Name.Name]++
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Recv != nil {
				methods[file.Name.Name+"."+strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*")]++
			}
		}
	}
	for name, n := range files {
		if n > maxFiles {
			t.Errorf("package %s has %d source files: divide it", name, n)
		}
	}
	for name, n := range methods {
		if n > maxMethods {
			t.Errorf("%s has %d methods: write functions that take it", name, n)
		}
	}
}

// A short subcommand may be in its parent's file, and a superseded one in any file.
func TestCommandsAreInFilesOfTheirNames(t *testing.T) {
	defines := func(command, name string) bool {
		file := strings.NewReplacer(" ", "_", "-", "_").Replace(command) + ".go"
		return slices.ContainsFunc(sourceFiles("internal/*cmd/"+file), func(path string) bool {
			text, _ := os.ReadFile(path) // an unreadable file defines nothing
			return strings.Contains(string(text), `"`+name)
		})
	}
	for queue := commands.Tree("", nil, nil).Commands(); len(queue) > 0; queue = queue[1:] {
		cmd := queue[0]
		if cmd.Hidden || cmd.Name() == "completion" {
			continue
		}
		command := strings.TrimPrefix(cmd.CommandPath(), "isergate ")
		if !defines(command, cmd.Name()) && !defines(strings.TrimSuffix(command, " "+cmd.Name()), cmd.Name()) {
			t.Errorf("no file in internal/*cmd is named after %q or its parent, and defines it", command)
		}
		queue = slices.Concat(queue, cmd.Commands())
	}
}
