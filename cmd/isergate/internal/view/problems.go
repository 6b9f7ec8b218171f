package view

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"

	"github.com/isergate/isergate/gateway/api"
)

func EventLine(e api.Event) string {
	return fmt.Sprintf("%s %s %s %s %s", When(&e.Time), e.Severity, e.Type, Dash(e.Volume), api.ReadableURLs(e.Text))
}

func PrintProblems(w io.Writer, problems []api.Problem, details bool) {
	if len(problems) == 0 {
		fmt.Fprintln(w, "No problems.")
	}
	for i, p := range problems {
		if i > 0 {
			fmt.Fprintln(w)
		}
		severity := strings.ToUpper(string(p.Severity))
		if p.Dismissed {
			severity = "DISMISSED"
		}
		fmt.Fprintf(w, "%s %s, since %s\n  %s\n  Next: %s\n", severity, p.ID, When(&p.Since), Printable(p.Summary), Printable(p.Advice()))
		if live := p.LiveVolumes(); details && len(live) > 0 {
			fmt.Fprintf(w, "  Volumes: %s\n", api.AndTrash(List(live), len(p.Trashed)))
		} else if details && len(p.Trashed) > 0 {
			fmt.Fprintf(w, "  In the trash: %s\n", ShortList(p.Trashed))
		}
		if details && p.Detail != "" {
			fmt.Fprintf(w, "  Detail: %s\n", Printable(p.Detail))
		}
	}
}

// Printable escapes the characters of foreign text that a terminal or a table would act on.
func Printable(text string) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return text
	}
	return strconv.Quote(text)
}
