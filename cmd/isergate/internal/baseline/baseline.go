// Package baseline lets tests compare the program's interfaces with those of the released versions.
// docs/develop/testing.md describes the gate.
package baseline

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

// Release is the commit of a released version.
type Release string

// The releases whose stored data several tests use.
var First, Second, Third = Of("0.1.0"), Of("0.2.0"), Of("0.3.0")

// Of returns the release with a version that internal/testtier/releases.txt lists.
func Of(version string) Release { return Release(testtier.MustRelease(version).Commit) }

// Releases lists the released versions, oldest first.
func Releases() []Release { return FromLevel(0) }

// FromLevel lists the releases that support a format level, oldest first.
func FromLevel(level int) (releases []Release) {
	for _, r := range testtier.EveryRelease() {
		if r.Level >= level {
			releases = append(releases, Release(r.Commit))
		}
	}
	return releases
}

// Path returns the path of one of the release's records in a test package.
func (r Release) Path(name string) string { return filepath.Join("testdata", string(r), name) }

// Recording reports whether tests should write the release's records before they check them. That
// is only meaningful in a checkout of that release.
func (r Release) Recording() bool { return os.Getenv("ISERGATE_RECORD") == string(r) }

// Check fails the test for each line of the named records that current lacks. Additions are allowed.
// A new record holds only the lines that the earlier ones lack.
func Check(t *testing.T, name string, current []string) {
	t.Helper()
	recorded := map[string]bool{}
	for _, r := range Releases() {
		if r.Recording() {
			lines := slices.Compact(slices.Sorted(slices.Values(current)))
			lines = slices.DeleteFunc(lines, func(line string) bool { return recorded[line] })
			if err := os.WriteFile(r.Path(name), []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		for _, line := range r.Lines(t, name) {
			recorded[line] = true
			if !slices.Contains(current, line) {
				t.Errorf("%s: removed or changed since the release: %s", r.Path(name), line)
			}
		}
	}
}

// Lines returns the lines of one of the release's records. Only the first release may lack a record,
// because it lacks the interface.
func (r Release) Lines(t *testing.T, name string) []string {
	t.Helper()
	text, err := os.ReadFile(r.Path(name))
	if r == First && errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		t.Fatal(err)
	}
	return strings.FieldsFunc(strings.TrimSpace(string(text)), func(c rune) bool { return c == '\n' })
}
