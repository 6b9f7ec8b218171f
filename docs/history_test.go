package docs_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	hexWord    = regexp.MustCompile(`(?:^|[\s(])([0-9a-f]{7,12})\b[^-]`)
	oldRelease = regexp.MustCompile(`(?i)\b(first|second)\s+release\b|\b0\.[12]\.0\b[^.]`)
)

// nameReleases are the other pages whose subject is older releases.
var nameReleases = []string{"../CHANGELOG.md", "operate/upgrading.md", "develop/testing.md"}

func TestHistoryIsOnTheCompatibilityPageOnly(t *testing.T) {
	for _, page := range append(pages(t), "../README.md", "../SECURITY.md", "../CHANGELOG.md") {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		} else if page == "compatibility.md" {
			continue
		}
		for _, m := range hexWord.FindAllStringSubmatch(string(text), -1) {
			if n := len(m[1]); (n == 7 || n == 12) && strings.ContainsAny(m[1], "0123456789") && strings.ContainsAny(m[1], "abcdef") {
				t.Errorf("%s names the commit %s: move that to compatibility.md", page, m[1])
			}
		}
		if m := oldRelease.Find(text); m != nil && !slices.Contains(nameReleases, page) {
			t.Errorf("%s mentions %q: move that to compatibility.md", page, m)
		}
	}
}
