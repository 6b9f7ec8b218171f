package config

import (
	"regexp"
	"strings"
)

// mistakes are common causes of YAML errors, whose own messages name neither cause nor line well.
var mistakes = []struct {
	line *regexp.Regexp
	hint string // expanded with the submatches
}{
	{regexp.MustCompile(`^ *\t`), "a tab is used for indentation: use spaces"},
	{regexp.MustCompile(`[\x{a0}\x{2007}\x{202f}]`), "the line has a non-breaking space, often from a web page: replace it with a plain space"},
	{regexp.MustCompile(`[\x{200b}\x{2060}]`), "the line has an invisible zero-width character: retype it"},
	{regexp.MustCompile("^```"), "the line is a Markdown code fence: remove it"},
	{regexp.MustCompile(`[“”‘’]`), `the line has typographic quotes: use plain ones (")`},
	{regexp.MustCompile(`[\s\[,](\[[0-9a-fA-F.]*:[0-9a-fA-F.]*:[0-9a-fA-F:.]*\](:\d+)?)`), `an IPv6 address needs quotes: write "$1"`},
	{regexp.MustCompile(`\w: +(\w+:)\s*($|[,}])`), `a value that ends with a colon needs quotes: write "$1"`},
	{regexp.MustCompile(`^\s*([a-z_]+)(?::| ?= ?)([^\s/]|/[^/])`), `a key needs a colon and a space: write "$1: VALUE"`},
}

var quotedOrComment = regexp.MustCompile(`"[^"]*"|'[^']*'|(^|\s)#.*`)

// explain returns the common mistakes in a file that failed to parse.
func explain(text []byte) (faults []Fault) {
	for i, line := range strings.Split(string(text), "\n") {
		line = quotedOrComment.ReplaceAllStringFunc(line, func(match string) string {
			if strings.HasPrefix(strings.TrimSpace(match), "#") {
				return ""
			}
			return `""`
		})
		for _, m := range mistakes {
			if match := m.line.FindStringSubmatchIndex(line); match != nil {
				faults = append(faults, Fault{Line: i + 1, Text: string(m.line.ExpandString(nil, m.hint, line, match))})
				break
			}
		}
	}
	return faults
}
