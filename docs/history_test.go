package docs_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	hexWord = regexp.MustCompile(`(?:^|[\s(])([0-9a-f]{7,12})\b[^-]`)

	// history matches a release or a format level, but not a part of an IP address.
	history = regexp.MustCompile(`(?i)(?:^|[^\w.])v?0\.[1-9]\d*\.\d+(?:$|[^\d.]|\.\D|\.$)` +
		`|\brelease\s+0\.\d|\b(?:first|second|older|earlier)\s+releases?\b` +
		`|\bformat\s+levels?\b|\blevels?\s+[2-9]\b`)
)

// historyPages may name releases and format levels anywhere.
var historyPages = []string{
	"compatibility.md", "operate/upgrading.md", "../CHANGELOG.md",
	"reference/cli.md",   // generated from the help, which includes "isergate upgrade"
	"develop/formats.md", // says which release and level writes each format
	"develop/testing.md", // describes the tests of upgrades
}

// historyPassages are the exceptions on other pages.
var historyPassages = map[string]*regexp.Regexp{
	"reference/glossary.md": regexp.MustCompile(`\| Format level \|`),
	// Figures name the versions that were measured.
	"reference/performance.md": regexp.MustCompile(`\b0\.\d+\.\d+`),
}

// manualTexts returns the text of each page, including those at the top of the repository.
func manualTexts(t *testing.T) map[string]string {
	t.Helper()
	texts := map[string]string{}
	for _, page := range append(pages(t), "../README.md", "../SECURITY.md", "../CHANGELOG.md") {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		texts[page] = string(text)
	}
	return texts
}

func TestCommitsAreOnTheFormatsPageOnly(t *testing.T) {
	for page, text := range manualTexts(t) {
		if page == "develop/formats.md" {
			continue
		}
		for _, m := range hexWord.FindAllStringSubmatch(text, -1) {
			if n := len(m[1]); (n == 7 || n == 12) && strings.ContainsAny(m[1], "0123456789") && strings.ContainsAny(m[1], "abcdef") {
				t.Errorf("%s names the commit %s: move that to develop/formats.md", page, m[1])
			}
		}
	}
}

func TestReleasesAndLevelsAreOnTheUpgradePagesOnly(t *testing.T) {
	for page, text := range manualTexts(t) {
		if slices.Contains(historyPages, page) {
			continue
		}
		if passage := historyPassages[page]; passage != nil {
			text = passage.ReplaceAllString(text, "")
		}
		for _, m := range history.FindAllString(text, -1) {
			t.Errorf("%s mentions %q: move that to operate/upgrading.md or compatibility.md", page, m)
		}
	}
}

func TestHistoryPattern(t *testing.T) {
	for text, want := range map[string]bool{
		"a node of 0.5.0.":           true,
		"since v0.10.2, it":          true,
		"release 0.4":                true,
		"an older\nrelease":          true,
		"needs [format\nlevel](a)":   true,
		"from level 6":               true,
		"10.0.1.2:3260 or 0.0.0.0":   false,
		"Garage 2.2.0 takes 0.5 s":   false,
		"error recovery level 0":     false,
		"the level `object`, or 100": false,
	} {
		if got := history.MatchString(text); got != want {
			t.Errorf("%q: matched is %v, want %v", text, got, want)
		}
	}
}
