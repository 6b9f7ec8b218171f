package units

import (
	"fmt"
	"strings"
)

// Lines formats a list for the end of a message, with each item on a new, indented line. Items
// after the first 50 are only counted.
func Lines(items []string) string {
	const most = 50
	if n := len(items); n > most {
		items = append(items[:most:most], fmt.Sprintf("and %d more", n-most))
	}
	return strings.Join(append([]string{""}, items...), "\n  ")
}
