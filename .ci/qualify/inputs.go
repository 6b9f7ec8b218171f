package main

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

const (
	mutantsDir = ".ci/mutants"
	qualifyDir = ".ci/qualify"
)

// key returns the hash under which a part's result is stored.
func (t *tree) key(p part) string {
	sum := sha256.Sum256([]byte(strings.Join(t.inputs(p), "\x00")))
	return fmt.Sprintf("%x", sum[:16])
}

// inputs lists everything on which a part's result depends.
func (t *tree) inputs(p part) []string {
	inputs := []string{"toolchain " + t.toolchain}
	for _, command := range p.commands() {
		inputs = append(inputs, "command "+command)
	}
	s := t.scopeOf(p)
	for _, name := range slices.Sorted(maps.Keys(t.sums)) {
		if s.includes(name) {
			inputs = append(inputs, "file "+name+" "+t.sums[name])
		}
	}
	return inputs
}

// scope is what a part uses of a tree.
type scope struct {
	tree           *tree
	everything     bool
	plants         bool
	allPackages    bool            // a test builds a program, or reads outside its package
	allTests       bool            // a test runs other tests
	tested, linked map[string]bool // by directory
	embeds         []string
	documents      map[string]bool // patterns for the end of a path
}

func (t *tree) scopeOf(p part) *scope {
	s := &scope{
		tree: t, everything: p.readsAll, plants: p.plants, allPackages: p.plants, allTests: p.plants,
		tested: map[string]bool{}, linked: map[string]bool{}, documents: map[string]bool{},
	}
	calls := regexp.MustCompile(p.calls)
	for dir, pkg := range t.packages {
		for test, literals := range pkg.literals {
			called := p.calls != "" && calls.MatchString("./"+dir+" "+test)
			planted := p.plants && len(literals) > 0 && t.planted.mayRun(dir, test)
			if called || planted || slices.Contains(p.tests["./"+dir], test) {
				s.tested[dir] = true
				s.addLiterals(dir, literals)
			}
		}
	}
	for dir, pkg := range t.packages {
		if s.tested[dir] {
			s.link(pkg.testImports...)
		}
		if s.tested[dir] || s.allPackages {
			s.link(dir)
		}
	}
	if len(s.tested) == 0 && !p.plants { // nothing is known about the command
		s.everything = true
	}
	return s
}

var documentName = regexp.MustCompile(`[\w*./%-]*\.md\b`)

func (s *scope) addLiterals(dir string, literals []string) {
	for _, literal := range literals {
		for _, name := range documentName.FindAllString(literal, -1) {
			if exact := path.Join(dir, name); strings.HasPrefix(name, "../") && s.tree.sums[exact] != "" {
				s.documents["/"+exact] = true
			} else if end := strings.TrimLeft(name, "./"); s.tree.hasDocument(end) {
				s.documents[end] = true
			} else { // the test computes the name
				s.documents["*.md"] = true
			}
		}
		s.allPackages = s.allPackages || leavesPackage(documentName.ReplaceAllString(literal, ""))
		s.allTests = s.allTests || strings.Contains(literal, goTest) || isTest(literal)
	}
}

func (s *scope) link(dirs ...string) {
	for _, dir := range dirs {
		if pkg := s.tree.packages[dir]; pkg != nil && !s.linked[dir] {
			s.linked[dir], s.embeds = true, append(s.embeds, pkg.embeds...)
			s.link(pkg.imports...)
		}
	}
}

// includes reports whether a file is an input. One that belongs to no package, such as a script or
// go.mod, is an input of every part.
func (s *scope) includes(name string) bool {
	switch owner := s.tree.owner(name); {
	case s.everything, slices.ContainsFunc(s.embeds, func(pattern string) bool { return beginsWith(name, pattern) }):
		return true
	case s.tree.isDocument(name):
		return slices.ContainsFunc(slices.Collect(maps.Keys(s.documents)), func(pattern string) bool { return endsWith(name, pattern) })
	case path.Dir(name) == mutantsDir:
		return s.plants
	case path.Dir(name) == qualifyDir:
		return path.Base(name) == "run.go" // it sets the environment, and judges the log
	case owner == "", s.tested[owner]:
		return true
	case isTest(name):
		return s.allTests
	default:
		return s.linked[owner]
	}
}

func (t *tree) hasDocument(end string) bool {
	for name := range t.sums {
		if t.isDocument(name) && endsWith(name, end) {
			return true
		}
	}
	return false
}

// beginsWith reports whether a pattern matches a file, or a directory above it.
func beginsWith(name, pattern string) bool {
	elements := strings.Split(name, "/")
	return matches(pattern, elements[:min(len(elements), strings.Count(pattern, "/")+1)])
}

// endsWith reports whether a pattern matches the last elements of a path. A leading slash is the root.
func endsWith(name, pattern string) bool {
	elements := strings.Split("/"+name, "/")
	return matches(pattern, elements[max(0, len(elements)-strings.Count(pattern, "/")-1):])
}

func matches(pattern string, elements []string) bool {
	ok, err := path.Match(pattern, strings.Join(elements, "/"))
	return ok || err != nil
}
