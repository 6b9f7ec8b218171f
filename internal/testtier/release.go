package testtier

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Release is an earlier release. A test that names one belongs to the Releases tier.
type Release struct {
	Commit   string
	Variable string // names a binary to use instead of a build, and selects the tests that run it
}

// Releases 0.1.0, 0.2.0 and 0.3.0.
var (
	FirstRelease  = Release{"50aa463", "ISERGATE_RELEASED_BINARY"}
	SecondRelease = Release{"b410fa3", "ISERGATE_SECOND_RELEASE_BINARY"}
	ThirdRelease  = Release{"e038ac4", "ISERGATE_THIRD_RELEASE_BINARY"}
)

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

// BinaryInEveryRun is Binary for a test that "make test" runs too. If the checkout lacks the commit,
// the test fails in the Releases tier, and is skipped otherwise.
func (r Release) BinaryInEveryRun(t testing.TB) string {
	t.Helper()
	if path := os.Getenv(r.Variable); path != "" {
		return path
	}
	if testing.Short() {
		t.Skip("builds a release")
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
