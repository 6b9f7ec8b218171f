package main

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

const declarations = `
type Kind int
func (Kind) String() string { return "" }
type Location struct{ Kind Kind; Sector int }
type Source interface{ Next() Location }
`

// enterModule changes to a new module whose types are declared in the package home, and records it.
func enterModule(t *testing.T, home, declared, without string) []byte {
	sources := map[string]string{
		"go.mod":           "module example.com/m\ngo 1.26",
		"user/user.go":     `package user; import "example.com/m/extent"; func Find(extent.Kind) *extent.Location { return nil }`,
		"extent/zero.go":   "package extent; const Zero Kind = 1",
		home + "/types.go": "package extent" + declared,
	}
	if home != "extent" {
		sources["extent/alias.go"] = `package extent; import in "example.com/m/` + home + `"; type (Kind = in.Kind; Location = in.Location; Source = in.Source)`
	}
	delete(sources, without)
	return enterSources(t, sources)
}

// enterSources changes to a new directory with the given files, and records its module.
func enterSources(t *testing.T, sources map[string]string) []byte {
	files := fstest.MapFS{}
	for name, text := range sources {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	t.Chdir(t.TempDir())
	if err := os.CopyFS(".", files); err != nil {
		t.Fatal(err)
	}
	api, err := record()
	if err != nil {
		t.Fatal(err)
	}
	return api
}

func TestGateFollowsMovedTypes(t *testing.T) {
	releases := map[string][]byte{}
	for _, home := range []string{"extent", "internal/earlier"} {
		releases[home] = enterModule(t, home, declarations, "")
	}
	for _, c := range []struct{ name, from, to, without, want string }{
		{name: "only moved"},
		{name: "added field", from: "Sector int", to: "Sector, Count int"},
		{name: "removed method", from: "String()", to: "text()", want: "String"},
		{name: "changed field", from: "Sector int", to: "Sector int64", want: "Sector"},
		{name: "wider interface", from: "Next()", to: "Close(); Next()", want: "Close"},
		{name: "removed package", without: "user/user.go", want: "m/user"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("GOPROXY", "off")
			current := enterModule(t, "internal/format", strings.Replace(declarations, c.from, c.to, 1), c.without)
			results := map[string]error{"client": compileClient(releases["extent"])}
			for home, released := range releases {
				results["types released in "+home] = compare(released, current)
			}
			for check, err := range results {
				if (err == nil) != (c.want == "") {
					t.Errorf("%s: error %v, want %q", check, err, c.want)
				} else if err != nil && !strings.Contains(err.Error(), c.want) {
					t.Errorf("%s does not name %s: %v", check, c.want, err)
				}
			}
		})
	}
}
