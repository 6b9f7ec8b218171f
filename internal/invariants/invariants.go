// Package invariants asserts the numbered invariants of the DESIGN.md files, in tests only.
//
// A package keeps its assertions in invariants.go, in functions that first test Enabled. An assertion
// that holds allocates nothing.
package invariants

import (
	"cmp"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

// Enabled is true in a test binary that runs no benchmarks, and in a program that was linked with
// LinkerFlag. A build tag would compile every package twice.
var Enabled = linked != "" || testing.Testing() && !runsBenchmarks(os.Args[1:])

// LinkerFlag, in the -ldflags of "go build", makes a program assert its invariants.
const LinkerFlag = "-X github.com/isergate/isergate/internal/invariants.linked=1"

var linked string

// runsBenchmarks reads the arguments itself, because package testing parses them after initialization.
func runsBenchmarks(args []string) bool {
	return slices.ContainsFunc(args, func(arg string) bool {
		name, _, _ := strings.Cut(arg, "=")
		return name == "-test.bench"
	})
}

// True ends the process unless ok. The rule begins with the invariant's number.
func True(rule string, ok bool) {
	if !ok {
		fail(rule)
	}
}

// Equal ends the process unless got equals want.
func Equal[T comparable](rule string, got, want T) {
	if got != want {
		fail(fmt.Sprintf("%s: got %v, want %v", rule, got, want))
	}
}

// Ordered ends the process if a value is greater than the next.
func Ordered[T cmp.Ordered](rule string, values ...T) {
	if !slices.IsSorted(values) {
		fail(fmt.Sprintf("%s: got %v", rule, append([]T(nil), values...))) // the copy keeps values on the stack
	}
}

// fail panics in another goroutine. In the caller's, an HTTP server would recover, or a deferred call
// would wait for a lock that the caller holds.
func fail(text string) {
	text = fmt.Sprintf("broken invariant %s\n\n%s", text, debug.Stack())
	go func() { panic(text) }()
	select {}
}
