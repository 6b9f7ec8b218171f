// Package view formats API values as text for several groups of commands. It writes only to the writer
// that it is given. A formatter that one group uses belongs in that group's package.
package view

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/units"
)

// Row writes one line of a table.
func Row(w io.Writer, cells ...any) {
	for i, cell := range cells {
		if i > 0 {
			fmt.Fprint(w, "\t")
		}
		fmt.Fprint(w, cell)
	}
	fmt.Fprintln(w)
}

func Size(bytes int64) string { return units.Size(bytes).Human() }

// When prints a time, or a dash for none.
func When(at *time.Time) string {
	if at == nil || at.IsZero() {
		return "-"
	}
	return at.Local().Format("2006-01-02 15:04:05")
}

func Yes(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// Dash prints text, or a dash for none.
func Dash(text string) string { return cmp.Or(text, "-") }

// Shorten cuts text at the last word that fits into so many characters.
func Shorten(text string, most int) string {
	runes := []rune(text)
	if len(runes) <= most {
		return text
	}
	short := string(runes[:most-1])
	if word := strings.LastIndexByte(short, ' '); word > len(short)/2 {
		short = short[:word]
	}
	return short + "…"
}

func List(items []string) string { return Dash(strings.Join(items, ", ")) }

// Duration prints seconds in two units at most.
func Duration(seconds *float64) string {
	if seconds == nil {
		return "-"
	}
	d := time.Duration(*seconds * float64(time.Second))
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%d days", d/(24*time.Hour))
	case d >= time.Hour:
		return strings.TrimSuffix(d.Round(time.Minute).String(), "0s")
	case d >= time.Second:
		return d.Round(time.Second).String()
	}
	return d.Round(time.Millisecond).String()
}

func WholeSeconds(s float64) string { return (time.Duration(math.Ceil(s)) * time.Second).String() }
