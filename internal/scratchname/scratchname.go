// Package scratchname defines the names of the volumes of "isergate doctor --exercise".
package scratchname

import (
	"fmt"
	"strings"
)

const (
	prefix = "isergate-exercise-"
	format = prefix + "%08x-%08x-%08x"
)

// Name is what the name of a scratch volume says about its run.
type Name struct {
	Machine uint32 // where the run holds its lock; 0 if it has none
	Expires uint32 // Unix time on the gateway by which the run has ended
	Random  uint32
}

// String returns the volume's name.
func (n Name) String() string { return fmt.Sprintf(format, n.Machine, n.Expires, n.Random) }

// Parse accepts exactly the results of String.
func Parse(text string) (Name, bool) {
	if !strings.HasPrefix(text, prefix) {
		return Name{}, false
	}
	var n Name
	_, err := fmt.Sscanf(text, format, &n.Machine, &n.Expires, &n.Random)
	return n, err == nil && n.String() == text
}
