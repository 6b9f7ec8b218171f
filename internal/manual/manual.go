// Package manual copies the manual and the example files out of the source tree for a package, and
// checks links.
package manual

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Layout maps each top-level file or directory that is shipped to its place in the copy.
type Layout map[string]string

// Layouts are those of the tarball, and of /usr/share/doc/isergate in the deb and rpm.
var Layouts = map[string]Layout{
	"tarball": {"README.md": "README.md", "CHANGELOG.md": "CHANGELOG.md", "SECURITY.md": "SECURITY.md", "LICENSE": "LICENSE", "docs": "docs", "deploy": "deploy"},
	"package": {"README.md": "README.md", "CHANGELOG.md": "CHANGELOG.md", "SECURITY.md": "SECURITY.md", "docs": ".", "deploy": "examples"},
}

// buildOnly are of no use without the source.
var buildOnly = []string{
	"deploy/dist", "deploy/image", "deploy/release", "deploy/Containerfile", "deploy/package",
	"deploy/kubernetes", "deploy/openstack", "deploy/proxmox/lib", "deploy/proxmox/t", "deploy/proxmox/perlcriticrc", // packaged separately
}

// place returns where a path of the source tree is in the copy, or false if it is not shipped.
func (l Layout) place(name string) (string, bool) {
	top, rest, _ := strings.Cut(name, "/")
	to, shipped := l[top]
	omitted := slices.ContainsFunc(buildOnly, func(p string) bool { return strings.HasPrefix(name+"/", p+"/") })
	return path.Join(to, rest), shipped && !omitted && path.Ext(name) != ".go"
}

// Copy writes the shipped files of a source tree into dir, with their links rewritten. It fails if
// the result has a broken link.
func (l Layout) Copy(source fs.FS, dir string) error {
	for top := range l {
		if err := fs.WalkDir(source, top, func(name string, entry fs.DirEntry, err error) error {
			if to, shipped := l.place(name); err == nil && shipped && !entry.IsDir() {
				return l.copyFile(source, name, filepath.Join(dir, to))
			}
			return err
		}); err != nil {
			return err
		}
	}
	broken, err := BrokenLinks(os.DirFS(dir))
	if len(broken) > 0 {
		return fmt.Errorf("broken links:\n%s", strings.Join(broken, "\n"))
	}
	return err
}

func (l Layout) copyFile(source fs.FS, name, to string) error {
	info, err := fs.Stat(source, name)
	if err != nil {
		return err
	}
	text, err := fs.ReadFile(source, name)
	if err != nil {
		return err
	}
	if path.Ext(name) == ".md" {
		text = []byte(l.rewrite(name, string(text)))
	}
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}
	return os.WriteFile(to, text, 0o644|info.Mode()&0o111)
}

// codeOrLink matches code, which stays as it is, or a relative link with its text, file and anchor.
var codeOrLink = regexp.MustCompile(blockPattern + "|" + spanPattern + `|\[([^\[\]]*)\]\(([^)\s#:]+)(#[^)\s]*)?\)`)

// rewrite points a page's links to the copies. A link to a file that is not shipped becomes its path.
func (l Layout) rewrite(page, text string) string {
	here, _ := l.place(page)
	return codeOrLink.ReplaceAllStringFunc(text, func(match string) string {
		m := codeOrLink.FindStringSubmatch(match)
		if m[2] == "" {
			return match
		}
		target := path.Join(path.Dir(page), m[2])
		to, shipped := l.place(target)
		if !shipped {
			return fmt.Sprintf("%s (`%s` in the source)", m[1], target)
		}
		relative, _ := filepath.Rel(path.Dir(here), to) // both are relative, so it cannot fail
		return fmt.Sprintf("[%s](%s%s)", m[1], relative, m[3])
	})
}
