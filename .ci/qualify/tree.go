package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strconv"
	"strings"
)

const module = "github.com/isergate/isergate/"

// tree describes the files of a checkout that git does not ignore.
type tree struct {
	toolchain string
	sums      map[string]string     // of each file's content and executable bit, by path
	packages  map[string]*goPackage // by directory
	planted   plantedTests
}

// goPackage covers all Go files of a directory, whatever their build tags.
type goPackage struct {
	imports, testImports []string            // directories
	embeds               []string            // patterns, from the root
	literals             map[string][]string // by test: the strings that it can reach
}

var embedLine = regexp.MustCompile(`(?m)^\s*//go:embed (.*)`)

// readTree reads the checkout that is the working directory.
func readTree() (*tree, error) {
	toolchain, err := output("go", "env", "GOVERSION", "GOOS", "GOARCH", "GOAMD64", "GOARM64", "GOEXPERIMENT", "GODEBUG", "GOWORK")
	if err != nil {
		return nil, err
	}
	names, err := output("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
	if err != nil {
		return nil, err
	}
	t := &tree{toolchain: strings.Join(strings.Fields(toolchain), " "), sums: map[string]string{}, packages: map[string]*goPackage{}}
	positions, tests := token.NewFileSet(), map[string][]*ast.File{}
	for name := range strings.SplitSeq(strings.TrimSuffix(names, "\x00"), "\x00") {
		info, err := os.Stat(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue // its deletion is not committed yet
		} else if err != nil {
			return nil, err
		}
		text, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		t.sums[name] = fmt.Sprintf("%x-%o", sha256.Sum256(text), info.Mode()&0o100)
		if path.Dir(name) == mutantsDir {
			t.planted.add(string(text))
		}
		if path.Ext(name) != ".go" || isTestdata(name) || name[0] == '.' {
			continue
		}
		mode := parser.ImportsOnly
		if isTest(name) {
			mode = parser.SkipObjectResolution
		}
		file, err := parser.ParseFile(positions, name, text, mode)
		if err != nil {
			return nil, err
		}
		t.addSource(name, file, string(text))
		if isTest(name) {
			tests[path.Dir(name)] = append(tests[path.Dir(name)], file)
		}
	}
	for dir, files := range tests {
		t.packages[dir].literals = literalsByTest(positions, files)
	}
	return t, nil
}

func (t *tree) addSource(name string, file *ast.File, text string) {
	dir := path.Dir(name)
	if t.packages[dir] == nil {
		t.packages[dir] = new(goPackage)
	}
	pkg := t.packages[dir]
	imports := &pkg.imports
	if isTest(name) {
		imports = &pkg.testImports
	}
	for _, spec := range file.Imports {
		imported, _ := strconv.Unquote(spec.Path.Value) // the parser has checked it
		if dir, ours := strings.CutPrefix(imported, module); ours {
			*imports = append(*imports, dir)
		}
	}
	if !strings.Contains(text, "//go:embed") { // much faster than the regular expression
		return
	}
	for _, m := range embedLine.FindAllStringSubmatch(text, -1) {
		for pattern := range strings.FieldsSeq(m[1]) {
			pkg.embeds = append(pkg.embeds, path.Join(dir, strings.TrimPrefix(strings.Trim(pattern, "\"`"), "all:")))
		}
	}
}

// owner returns the nearest package above a file, or "". The root package owns only its Go files.
func (t *tree) owner(name string) string {
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		if t.packages[dir] != nil {
			return dir
		}
	}
	if path.Dir(name) == "." && path.Ext(name) == ".go" {
		return "."
	}
	return ""
}

func isTest(name string) bool     { return strings.HasSuffix(name, "_test.go") }
func isTestdata(name string) bool { return strings.Contains("/"+name, "/testdata/") }

// isDocument reports whether a file is Markdown other than a package's test data, or one of the
// manual's images.
func (t *tree) isDocument(name string) bool {
	if isTestdata(name) && t.owner(name) != "" {
		return false
	}
	return path.Ext(name) == ".md" || strings.HasPrefix(name, "docs/images/")
}
