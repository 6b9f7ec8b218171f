// Package docs_test checks the links in the repository's Markdown files.
package docs_test

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

var (
	codeBlock   = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	codeSpan    = regexp.MustCompile("`[^`\n]*`")
	inlineLink  = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading     = regexp.MustCompile(`(?m)^#+ +(.+)$`)
	punctuation = regexp.MustCompile(`[^\pL\pN _-]`)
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
	readme := prose(t, repo, "README.md")
	for _, page := range pages {
		if !strings.Contains(readme, "]("+page+")") {
			t.Errorf("README.md does not link to %s", page)
		}
	}
}

// brokenLinks lists relative links to missing files or headings. External links are not fetched.
func brokenLinks(t *testing.T, repo fs.FS) (broken []string) {
	t.Helper()
	err := fs.WalkDir(repo, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (name == ".git" || name == "dist" || entry.Name() == "node_modules"):
			return fs.SkipDir
		case path.Ext(name) != ".md":
			return nil
		}
		text := codeSpan.ReplaceAllString(prose(t, repo, name), "")
		for _, m := range inlineLink.FindAllStringSubmatch(text, -1) {
			if !strings.Contains(m[1], ":") && !resolves(t, repo, name, m[1]) {
				broken = append(broken, fmt.Sprintf("%s: %s", name, m[1]))
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return broken
}

// resolves reports whether a link on page names an existing file and heading.
func resolves(t *testing.T, repo fs.FS, page, link string) bool {
	t.Helper()
	file, anchor, _ := strings.Cut(link, "#")
	if file != "" {
		page = path.Join(path.Dir(page), file)
	}
	if _, err := fs.Stat(repo, page); err != nil || anchor == "" {
		return err == nil
	}
	return slices.ContainsFunc(heading.FindAllStringSubmatch(prose(t, repo, page), -1), func(m []string) bool {
		title := punctuation.ReplaceAllString(strings.ToLower(m[1]), "")
		return strings.ReplaceAll(title, " ", "-") == anchor
	})
}

// prose returns a Markdown file without its fenced code blocks.
func prose(t *testing.T, repo fs.FS, name string) string {
	t.Helper()
	text, err := fs.ReadFile(repo, name)
	if err != nil {
		t.Fatal(err)
	}
	return codeBlock.ReplaceAllString(string(text), "")
}
