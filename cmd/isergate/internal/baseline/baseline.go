// Package baseline lets tests compare the program's interfaces with those of the released version.
// docs/compatibility.md describes the gate.
package baseline

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Dir holds a test package's records of the release.
const Dir = "testdata/50aa463"

// Recording reports whether tests should write the records instead of checking them. That is only
// meaningful when they run against the released version.
func Recording() bool { return os.Getenv("ISERGATE_RECORD") == "1" }

// Check fails the test for each line of the named record that current lacks. Additions are allowed.
func Check(t *testing.T, name string, current []string) {
	t.Helper()
	path := filepath.Join(Dir, name)
	if Recording() {
		lines := slices.Compact(slices.Sorted(slices.Values(current)))
		if err := os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, line := range Lines(t, name) {
		if !slices.Contains(current, line) {
			t.Errorf("%s: removed or changed since the release: %s", path, line)
		}
	}
}

// Lines returns the lines of the named record.
func Lines(t *testing.T, name string) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(Dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}
