// Package docs_test checks the links in the repository's Markdown files.
package docs_test

import (
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/isergate/isergate/internal/manual"
)

func TestLinks(t *testing.T) {
	for _, link := range brokenLinks(t, os.DirFS("..")) {
		t.Errorf("broken link in %s", link)
	}
}

func TestBrokenLinksAreFound(t *testing.T) {
	got := brokenLinks(t, fstest.MapFS{
		"a.md":      {Data: []byte("# Top\n[a](docs/b.md#iser-and-tcpip) [b](gone.md) [c](docs/b.md#comment) `f[T](x)`")},
		"docs/b.md": {Data: []byte("## `iSER` and TCP/IP\n```\n# comment\n```\n[a](../a.md#top) [b](#top) [c](https://example.com)")},
	})
	want := []string{"a.md: gone.md", "a.md: docs/b.md#comment", "docs/b.md: #top"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestReadmeListsEveryPage(t *testing.T) {
	repo := os.DirFS("..")
	pages, err := fs.Glob(repo, "docs/*.md")
	if err != nil || len(pages) == 0 {
		t.Fatalf("no pages found: %v", err)
	}
	readme, err := fs.ReadFile(repo, "README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages {
		if !strings.Contains(string(readme), "]("+page+")") {
			t.Errorf("README.md does not link to %s", page)
		}
	}
}

func brokenLinks(t *testing.T, tree fs.FS) []string {
	t.Helper()
	broken, err := manual.BrokenLinks(tree)
	if err != nil {
		t.Fatal(err)
	}
	return broken
}
