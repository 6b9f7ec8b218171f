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

func TestIndexListsEveryPage(t *testing.T) {
	index, err := os.ReadFile("index.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages(t) {
		if page != "index.md" && !strings.Contains(string(index), "]("+page+")") {
			t.Errorf("index.md does not link to %s", page)
		}
	}
}

func pages(t *testing.T) (names []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS("."), ".", func(name string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(name, ".md") {
			names = append(names, name)
		}
		return err
	})
	if err != nil || len(names) == 0 {
		t.Fatalf("no pages found: %v", err)
	}
	return names
}

func brokenLinks(t *testing.T, tree fs.FS) []string {
	t.Helper()
	broken, err := manual.BrokenLinks(tree)
	if err != nil {
		t.Fatal(err)
	}
	return broken
}
