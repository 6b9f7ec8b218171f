package testtier

import (
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// Release is a line of releases.txt. A test that uses a name of this package that ends in "Release"
// belongs to the Releases tier.
type Release struct {
	Version  string
	Commit   string
	Level    int    // the highest format level
	Variable string // names a binary to use instead of a build, and selects the tests that run it
}

//go:embed releases.txt
var releaseList string

var releaseLine = regexp.MustCompile(`^(\d+\.\d+\.\d+)\s+([0-9a-f]{7})\s+(\d{1,3})\s+(ISERGATE_\w+_BINARY)$`)

func parseReleases(text string) (releases []Release, err error) {
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		m := releaseLine.FindStringSubmatch(line)
		if m == nil {
			return nil, fmt.Errorf("invalid line %q in releases.txt: give a version, a 7-character commit, a format level and ISERGATE_NAME_BINARY", line)
		}
		level, _ := strconv.Atoi(m[3]) // the pattern admits only numbers
		releases = append(releases, Release{Version: m[1], Commit: m[2], Level: level, Variable: m[4]})
	}
	return releases, nil
}

// EveryRelease lists the releases, oldest first.
func EveryRelease() []Release {
	releases, err := parseReleases(releaseList)
	if err != nil {
		panic(err)
	}
	return releases
}

// LastRelease returns the newest release.
func LastRelease() Release {
	releases := EveryRelease()
	return releases[len(releases)-1]
}

// MustRelease returns the release with a version such as "0.3.0". It panics if there is none.
func MustRelease(version string) Release {
	for _, r := range EveryRelease() {
		if r.Version == version {
			return r
		}
	}
	panic("releases.txt does not list release " + version)
}

// exitNoHistory is the exit code of .ci/release if the checkout lacks the commit.
const exitNoHistory = 3

// Binary returns the path of the release's program. It skips the test unless the tier is selected
// or the release's variable is set.
func (r Release) Binary(t testing.TB) string {
	t.Helper()
	if os.Getenv(r.Variable) == "" {
		Releases.Only(t)
	}
	return r.BinaryInEveryRun(t)
}

// BinaryInEveryRun is Binary for a test that "make test-system" runs too. If the checkout lacks the commit,
// or a program that the build needs is missing, the test fails in the Releases tier and is skipped
// otherwise.
func (r Release) BinaryInEveryRun(t testing.TB) string {
	t.Helper()
	if path := os.Getenv(r.Variable); path != "" {
		return path
	}
	if testing.Short() {
		t.Skip("builds a release")
	}
	unavailable := t.Skipf
	if Releases.On() {
		unavailable = t.Fatalf
	}
	for _, program := range []string{"git", "bash", "flock", "tar"} {
		if _, err := exec.LookPath(program); err != nil {
			unavailable("cannot build release %s: %s is not installed; install it, or set %s to a binary", r.Version, program, r.Variable)
		}
	}
	module, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		t.Fatalf("go env GOMOD: %v", err)
	}
	var said strings.Builder
	build := exec.Command(filepath.Join(filepath.Dir(string(module)), ".ci", "release"), r.Commit)
	build.Stderr = &said
	path, err := build.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == exitNoHistory && !Releases.On() {
		t.Skip(&said)
	}
	if err != nil {
		t.Fatalf("%s: %v: %sTo use a binary instead, set %s.", build, err, &said, r.Variable)
	}
	return strings.TrimSpace(string(path))
}
