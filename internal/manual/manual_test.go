package manual

import (
	"os"
	"path/filepath"
	"testing"
)

func TestPackagedManualsHaveNoBrokenLinks(t *testing.T) {
	for name, layout := range Layouts {
		dir := t.TempDir()
		if err := layout.Copy(os.DirFS("../.."), dir); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		for _, file := range []string{layout["docs"] + "/hosts/initiators.md", layout["deploy"] + "/udev/99-isergate.rules"} {
			if _, err := os.Stat(filepath.Join(dir, file)); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

func TestLinksFollowTheirFiles(t *testing.T) {
	for text, want := range map[string]string{
		"[the\n`rule`](../deploy/udev/x.rules)":   "[the\n`rule`](examples/udev/x.rules)",
		"[a](../CHANGELOG.md#top) ![b](images/b)": "[a](CHANGELOG.md#top) ![b](images/b)",
		"[design](../cache/DESIGN.md#layout)":     "design (`cache/DESIGN.md` in the source)",
		"[script](../deploy/dist)":                "script (`deploy/dist` in the source)",
		"[a](#top) [b](https://example.com/x)":    "[a](#top) [b](https://example.com/x)",
		"`f[T](x)`\n```\n[a](../b)\n```":          "`f[T](x)`\n```\n[a](../b)\n```",
	} {
		if got := Layouts["package"].rewrite("docs/page.md", text); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
