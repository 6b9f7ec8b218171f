package main

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func mustReadTree(t *testing.T) *tree {
	t.Helper()
	source, err := readTree()
	if err != nil {
		t.Fatal(err)
	}
	return source
}

func TestChangesOutdateThePartsThatUseThem(t *testing.T) {
	of := func(name, pkg, test string) part { return part{name: name, tests: map[string][]string{pkg: {test}}} }
	c := newCheckout(t,
		of("engine", "./engine", "TestEngine"), of("e2e", "./e2e", "TestPlain"), of("guide", "./e2e", "TestGuide"),
		of("pages", "./other", "TestPages"), of("nested", "./other", "TestNested"),
		part{name: "fuzz", calls: " Fuzz"}, part{name: "mutants", plants: true}, part{name: "any", shell: "make"})
	for name, text := range map[string]string{
		"journal/a.go":      "package journal\n//go:embed help\nvar help embed.FS",
		"journal/help/a.md": "",
		"journal/a_test.go": "package journal; func FuzzA() {}",
		"engine/tagged.go":  "//go:build verbs\npackage engine; import _ \"" + module + `journal"`,
		"engine/a_test.go":  `package engine_test; import _ "` + module + `rig"; func TestEngine() {}`,
		"rig/a.go":          "package rig",
		"program/a.go":      "package main",
		"other/a_test.go":   `package other; func TestPages() { read(name + ".md") }; func TestNested() { run("go", "test", "x") }`,
		"e2e/a_test.go": `package e2e
			const page = "guide.md"
			type site struct{}
			func (site) follow() { read(page) }
			func TestMain()      { run("go", "build"); read("../setup.md") }
			func TestPlain()     {}
			func TestDirect()    { site{}.follow() }
			func TestGuide()     { slices.Clone([]site{{}})[0].follow() }`,
		"engine/testdata/a": "", "docs/guide.md": "", "setup.md": "", ".ci/script": "", ".ci/qualify/run.go": "",
		".ci/mutants/list.go": `pkg: "./e2e", run: "TestGuid"`,
	} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, []byte(text), 0o666)); err != nil {
			t.Fatal(err)
		}
	}
	c.commit()
	before := mustReadTree(t)
	const all = "engine e2e guide pages nested fuzz mutants any"
	check := func(change, want string) {
		t.Helper()
		after, outdated := mustReadTree(t), []string{}
		for _, p := range c.parts {
			if before.key(p) != after.key(p) {
				outdated = append(outdated, p.name)
			}
		}
		if got := strings.Join(outdated, " "); got != want {
			t.Errorf("%s outdates %q, want %q", change, got, want)
		}
	}
	for change, want := range map[string]string{
		"git commit --allow-empty -m x": "",
		"touch engine/DESIGN.md":        "pages any",
		"echo >>docs/guide.md":          "guide pages mutants any",
		"rm docs/guide.md":              "guide pages mutants any",
		"echo >>setup.md":               "e2e guide pages mutants any",
		"echo >>journal/help/a.md":      all,
		"echo >>journal/a.go":           "engine e2e guide nested fuzz mutants any",
		"echo >>journal/a_test.go":      "nested fuzz mutants any",
		"echo >>rig/a.go":               "engine e2e guide nested mutants any",
		"echo >>program/a.go":           "e2e guide nested mutants any",
		"mv engine/testdata/{a,b}":      "engine e2e guide nested mutants any",
		"touch engine/testdata/a.md":    "engine e2e guide nested mutants any",
		"echo >>.ci/mutants/list.go":    "mutants any",
		"touch .ci/qualify/parts.go":    "any",
		"echo >>.ci/qualify/run.go":     all,
		"chmod +x .ci/script":           all,
		"echo module x >go.mod":         all,
	} {
		c.shell(change)
		check(change, want)
		c.shell("git checkout -q . && git clean -qf")
	}
	t.Setenv("GOARCH", "s390x")
	check("another toolchain", all)
	p := c.parts[0]
	if p.seeds = "1-2"; before.key(p) == before.key(c.parts[0]) {
		t.Error("another command has the same key")
	}
}

func TestInputsOfTheRealParts(t *testing.T) {
	t.Chdir("../..")
	if _, err := os.Stat(".git"); err != nil || testing.Short() {
		t.Skip("needs a git checkout, and parses all tests")
	}
	planned, err := plan(parts, listTier)
	if err != nil {
		t.Fatal(err)
	}
	source, scopes := mustReadTree(t), map[string]*scope{}
	for _, p := range planned {
		scopes[p.name] = source.scopeOf(p)
	}
	want := func(file string, included bool, names string) {
		t.Helper()
		got := slices.DeleteFunc(slices.Clone(planned), func(p part) bool { return scopes[p.name].includes(file) != included })
		var listed []string
		for _, p := range got {
			listed = append(listed, p.name)
		}
		if source.sums[file] == "" || strings.Join(listed, " ") != names {
			t.Errorf("%s: input=%t for %q, want %q", file, included, listed, names)
		}
	}
	const always = "lint test test-system packages"
	for _, document := range []string{"README.md", "CHANGELOG.md", "docs/develop/testing.md", "docs/operate/cost.md", "cache/journal/DESIGN.md"} {
		want(document, true, always)
	}
	for _, executed := range []string{"start/production.md", "operate/clustering.md", "recover/disaster-recovery.md"} {
		want("docs/"+executed, true, always+" lab-site site")
	}
	want("cache/journal/commit.go", false, "")
	want("cache/BOUNDS.md", true, always+" soak-year")
	want("go.mod", false, "")
}
