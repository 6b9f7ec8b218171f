package e2e

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/invariants"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
	"github.com/isergate/isergate/objectstore/backoff"
)

// repoRoot is the top of the source tree, relative to this package.
const repoRoot = "../../../.."

// The program's documented exit codes.
const (
	exitOK     = 0
	exitFailed = 1
	exitUsage  = 2
)

// binary is the program under test.
var binary string

func TestMain(m *testing.M) { os.Exit(testMain(m)) }

func testMain(m *testing.M) int {
	dir, err := os.MkdirTemp("", "isergate-test-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	if err := os.Chmod(dir, 0o755); err != nil { // another user runs it too
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	binary = filepath.Join(dir, "isergate")
	if err := installBinary(binary, testtier.Race); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	// Where the programs of system administrators are, which an ordinary user's PATH has not.
	if err := os.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin:/sbin"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	// Most tests wait, for the guest, for servers to start, for outages: twice as many at once as there are processors.
	flag.Parse()
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "test.parallel" })
	if !given {
		if err := flag.Set("test.parallel", strconv.Itoa(2*runtime.GOMAXPROCS(0))); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
	}
	return m.Run()
}

// installBinary puts the program under test at path: a copy of $ISERGATE_BINARY if that is set,
// otherwise a build of this tree.
func installBinary(path string, race bool) error {
	if from := os.Getenv("ISERGATE_BINARY"); from != "" {
		program, err := os.ReadFile(from)
		if err != nil {
			return fmt.Errorf("ISERGATE_BINARY must be the absolute path of a program: %w", err)
		}
		return os.WriteFile(path, program, 0o755)
	}
	build := exec.Command("go", "build", linkerFlags(), fmt.Sprint("-race=", race), "-o", path, repoRoot+"/cmd/isergate")
	if !race {
		build.Env = append(os.Environ(), "CGO_ENABLED=0")
	}
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("go build: %w\n%s", err, out)
	}
	return nil
}

// linkerFlags make a gateway assert its invariants, unless a benchmark runs it.
func linkerFlags() string {
	if !invariants.Enabled {
		return "-ldflags=-w"
	}
	return "-ldflags=-w " + invariants.LinkerFlag
}

// checkLog fails the test if a gateway has reported a bug. Its exit code does not show that, because
// tests kill and restart gateways.
func checkLog(t testing.TB, log string) {
	t.Helper()
	for _, mark := range []string{"WARNING: DATA RACE", "panic: broken invariant"} {
		if _, report, found := strings.Cut(log, mark); found {
			t.Errorf("the gateway logged %s%.8000s", mark, report)
		}
	}
}

// stageBinary puts a statically linked isergate into dir, for the guest to run.
func stageBinary(t *testing.T, dir string) {
	t.Helper()
	if !testtier.Race {
		must(t, "cp", binary, dir)
	} else if err := installBinary(filepath.Join(dir, "isergate"), false); err != nil {
		t.Fatal(err)
	}
}

// poll reports whether ok becomes true within the limit. The pauses grow, because many checks
// start a program, which takes the processor from whatever the test is waiting for.
func poll(limit time.Duration, ok func() bool) bool {
	pause := backoff.New(10*time.Millisecond, 400*time.Millisecond)
	for end := time.Now().Add(limit); !ok(); time.Sleep(pause.Next()) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}

var need = testtier.Need

// needMounts skips the test if this user cannot have a mount namespace.
func needMounts(t testing.TB) {
	t.Helper()
	need(t, "unshare", "mount")
	if r := execute(t, nil, "unshare", "-rm", "mount", "-t", "tmpfs", "none", os.TempDir()); r.code != 0 {
		t.Skip("cannot mount a tmpfs in a user namespace:", r.stderr)
	}
}

// pinnedTool returns the path of a program that .ci/tool downloads and builds.
func pinnedTool(t testing.TB, name string) string {
	t.Helper()
	if !testtier.System.On() {
		t.Skipf("needs %s: run make test-system", name)
	}
	return strings.TrimSpace(must(t, repoRoot+"/.ci/tool", name))
}

func bootGuest(t testing.TB, o lab.Options) *labtest.Guest {
	t.Helper()
	testtier.System.Need(t, "qemu-system-x86_64")
	return labtest.Boot(t, o)
}

// result is how a command ended.
type result struct {
	code           int
	stdout, stderr string
}

// execute runs a program to its end, with a bound on its time.
func execute(t testing.TB, env []string, program string, args ...string) result {
	t.Helper()
	limit := 5 * time.Minute // some move a GiB
	if compiles := program == "go" || program == "make" || strings.HasPrefix(program, repoRoot+"/"); compiles {
		limit = time.Hour
	}
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), env...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) || ctx.Err() != nil {
		t.Fatalf("%s %q: %v %v\n%s", program, args, err, ctx.Err(), stderr.String())
	}
	return result{cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}
}

// must runs a client program, which has to succeed.
func must(t testing.TB, program string, args ...string) string {
	t.Helper()
	r := execute(t, nil, program, args...)
	if r.code != 0 {
		t.Fatalf("%s %q: exit %d\n%s%s", program, args, r.code, r.stdout, r.stderr)
	}
	return r.stdout
}
