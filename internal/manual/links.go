package manual

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

const (
	blockPattern = "(?ms:^ *```.*?^ *```)"
	spanPattern  = "`[^`\n]*`"
)

var (
	codeBlock   = regexp.MustCompile(blockPattern)
	codeSpan    = regexp.MustCompile(spanPattern)
	inlineLink  = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading     = regexp.MustCompile(`(?m)^#+ +(.+)$`)
	punctuation = regexp.MustCompile(`[^\pL\pN _-]`)
)

// BrokenLinks lists the relative links in Markdown files that lead to a missing file or heading.
// External links are not fetched.
func BrokenLinks(tree fs.FS) (broken []string, err error) {
	err = fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (name == ".git" || name == "dist" || entry.Name() == "node_modules"):
			return fs.SkipDir
		case path.Ext(name) != ".md":
			return nil
		}
		text, err := prose(tree, name)
		for _, m := range inlineLink.FindAllStringSubmatch(codeSpan.ReplaceAllString(text, ""), -1) {
			if !strings.Contains(m[1], ":") && !resolves(tree, name, m[1]) {
				broken = append(broken, fmt.Sprintf("%s: %s", name, m[1]))
			}
		}
		return err
	})
	return broken, err
}

// resolves reports whether a link on page names an existing file and heading.
func resolves(tree fs.FS, page, link string) bool {
	file, anchor, _ := strings.Cut(link, "#")
	if file != "" {
		page = path.Join(path.Dir(page), file)
	}
	if _, err := fs.Stat(tree, page); err != nil || anchor == "" {
		return err == nil
	}
	text, _ := prose(tree, page) // an unreadable file has no headings
	return slices.ContainsFunc(heading.FindAllStringSubmatch(text, -1), func(m []string) bool {
		title := punctuation.ReplaceAllString(strings.ToLower(m[1]), "")
		return strings.ReplaceAll(title, " ", "-") == anchor
	})
}

// prose returns a Markdown file without its fenced code blocks.
func prose(tree fs.FS, name string) (string, error) {
	text, err := fs.ReadFile(tree, name)
	return codeBlock.ReplaceAllString(string(text), ""), err
}
