package units

import (
	"fmt"
	"strings"
)

// Names returns a phrase of bounded length for named things: "volume a", "volumes a, b and c", or
// "205 volumes (a, b, c, ...)".
func Names(one string, names []string) string {
	const most = 3
	switch n := len(names); {
	case n == 0:
		return "no " + one
	case n == 1:
		return one + " " + names[0]
	case n <= most:
		return fmt.Sprintf("%ss %s and %s", one, strings.Join(names[:n-1], ", "), names[n-1])
	}
	return fmt.Sprintf("%s (%s, ...)", Count(len(names), one), strings.Join(names[:most], ", "))
}
