package main

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// growingModule has the additions since its release between « and ».
var growingModule = map[string]string{
	"go.mod":              "module example.com/m\ngo 1.26",
	"gateway/api/a.go":    `package api; import "example.com/m/internal/in"; type Volume struct{ «Size int» }; type Wire = in.Wire; «const New = 1»`,
	"gateway/config/a.go": "package config; «func New() {}»",
	"cmd/a.go":            "package main; func main() {}; «func New() {}»",
	"fresh/a.go":          "«package fresh; const A, B = 1, 2»",
	"empty/a.go":          "«package empty; const a = 1»",
	"internal/in/a.go": `package in
		type Aliased struct{ Rows map[int][]*Row; «Field int» }
		«func (*Aliased) Method() {}»
		type Row struct{ Next *Row; «Deep int» }
		type Result int
		«func (Result) Returned() {}»
		type Wire struct{ «Field int» }
		type Unreachable struct{ «Field int» }`,
	"cache/a.go": `package cache
		import ("example.com/m/gateway/api"; "example.com/m/internal/in")
		type Alias = in.Aliased
		type Volume = api.Volume
		type base struct{ *base; «Promoted int» }
		type Options struct{ *base; api.Volume; hidden in.Unreachable; «Field, private int» }
		«func (Options) Method() {}»
		var Default Options
		func Open(*Options) (r in.Result) { return }
		type List[T any] struct{ Next *List[T]; «Item *T» }
		«type Type struct{ Field int }; func Func() {}; func private() {}»`,
}

func TestGateRejectsUnlistedExports(t *testing.T) {
	version := func(omit string) []byte {
		sources := map[string]string{}
		for name, text := range growingModule {
			text = regexp.MustCompile(omit).ReplaceAllString(text, "")
			if text != "" {
				sources[name] = text
			}
		}
		return enterSources(t, sources)
	}
	write := func(name, text string) {
		if err := os.WriteFile(name, []byte(text), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	released, current := version("«.*?»"), version("[«»]")
	want := []string{
		"cache.Alias.Field", "cache.Alias.Method", "cache.Alias.Rows.Deep", "cache.Func", "cache.List.Item", "cache.Open.Returned",
		"cache.Options.Field", "cache.Options.Method", "cache.Options.Promoted", "cache.Type", "fresh",
	}
	got, err := newExports(released, current)
	if err != nil || !slices.Equal(got, want) {
		t.Fatalf("got %q, %v; want %q", got, err, want)
	}

	write("old.zip", string(released))
	write("new.zip", string(current))
	complete := strings.Join(want, " is needed\n") + " is needed\n"
	for _, c := range []struct{ name, records, list, want string }{
		{"listed", "old.zip", "# comment\n\n" + complete, ""},
		{"unlisted", "old.zip", strings.Replace(complete, "fresh", "#", 1), `add the line "fresh REASON"`},
		{"no reason", "old.zip", "\nfresh # later", "line 2: fresh has no reason"},
		{"duplicate", "old.zip", complete + "fresh again", "fresh is listed twice"},
		{"released since", "old.zip new.zip", "", ""},
		{"stale", "old.zip new.zip", "fresh is needed", "stale entry fresh"},
	} {
		write(additionsFile, c.list)
		err := run(strings.Fields("check " + c.records))
		if (err == nil) != (c.want == "") {
			t.Errorf("%s: error %v, want %q", c.name, err, c.want)
		} else if err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: the error lacks %q: %v", c.name, c.want, err)
		}
	}
}

func TestMovedTypesAreNotNew(t *testing.T) {
	released := enterModule(t, "extent", declarations, "")
	added, err := newExports(released, enterModule(t, "internal/format", declarations, ""))
	if err != nil || len(added) > 0 {
		t.Errorf("got %q, %v; want no new exports", added, err)
	}
}

func FuzzParseAdditions(f *testing.F) {
	for _, seed := range []string{"# comment\n\ncache.A\tone reason\r\nb c # d", "cache.A", "a b\na c"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		reasons, err := parseAdditions(text)
		if err != nil {
			return
		}
		var printed strings.Builder
		for name, reason := range reasons {
			if strings.TrimSpace(reason) == "" {
				t.Errorf("accepted %q without a reason", name)
			}
			printed.WriteString(name + " " + reason + "\n")
		}
		again, err := parseAdditions(printed.String())
		if err != nil || !maps.Equal(again, reasons) {
			t.Errorf("got %q, %v after a round trip; want %q", again, err, reasons)
		}
	})
}
