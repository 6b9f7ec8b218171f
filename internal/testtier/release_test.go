package testtier

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
)

const repoRoot = "../../"

func repoFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(repoRoot + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestParseReleases(t *testing.T) {
	got, err := parseReleases("# comment\n\n1.2.3\tabcdef0  7 ISERGATE_X_BINARY\n")
	if want := []Release{{"1.2.3", "abcdef0", 7, "ISERGATE_X_BINARY"}}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	for _, line := range []string{"1.2.3 abcdef0", "1.2.3 abcdef01 7 ISERGATE_X_BINARY", "v1.2.3 abcdef0 7 ISERGATE_X_BINARY"} {
		if _, err := parseReleases(line); err == nil {
			t.Errorf("accepted %q", line)
		}
	}
}

func TestReleasesMatchTheDocumentation(t *testing.T) {
	var want []string
	changelog, variables := repoFile(t, "CHANGELOG.md"), map[string]bool{}
	next := strings.TrimSpace(repoFile(t, "cmd/isergate/VERSION"))
	for _, r := range EveryRelease() {
		want = append(want, fmt.Sprintf("| %s | %s | %d |", r.Version, r.Commit, r.Level))
		if !strings.Contains(changelog, "\n## "+r.Version+"\n") {
			t.Errorf("CHANGELOG.md lacks the heading %q", "## "+r.Version)
		}
		if r.Version == next {
			t.Errorf("%s is released: raise cmd/isergate/VERSION", next)
		}
		if variables[r.Variable] {
			t.Errorf("two releases share the variable %s", r.Variable)
		}
		variables[r.Variable] = true
	}
	want = append(want, "| "+next+" | Not released yet |")
	rows := regexp.MustCompile(`(?m)^\| \d+\.\d+\.\d+ \|.*`).FindAllString(repoFile(t, "docs/develop/formats.md"), -1)
	if !slices.EqualFunc(rows, want, strings.HasPrefix) {
		t.Errorf("docs/develop/formats.md lists\n%s\nbut releases.txt and VERSION give\n%s", strings.Join(rows, "\n"), strings.Join(want, "\n"))
	}
}

// Each release has its records, and each record belongs to a release.
func TestReleasesMatchTheRecords(t *testing.T) {
	const cli, e2e = "cmd/isergate/testdata/COMMIT/", "cmd/isergate/internal/e2e/testdata/COMMIT/"
	find := func(record, commit string) []string {
		paths, _ := filepath.Glob(repoRoot + strings.Replace(record, "COMMIT", commit, 1)) // the patterns are valid
		return paths
	}
	for fromLevel, records := range map[int][]string{
		2: {
			".ci/testdata/api-COMMIT.zip", cli + "commands.txt", cli + "configuration.txt", cli + "json.txt", cli + "rare-names.txt",
			e2e + "metrics.txt", e2e + "output.txt", e2e + "routes.txt", e2e + "standalone.tar.*", e2e + "cluster.tar.*",
		},
		3: {cli + "roles.txt", e2e + "openapi.txt"},
		4: {e2e + "openapi.json.gz"},
		6: {e2e + "level6.tar.zst"},
		7: {e2e + "level7.tar.zst"},
		8: {e2e + "level8.tar.zst"},
	} {
		for _, record := range records {
			var listed []string
			for _, r := range EveryRelease() {
				paths := find(record, r.Commit)
				if len(paths) == 0 && r.Level >= fromLevel {
					t.Errorf("release %s lacks %s: see .ci/testdata/README.md", r.Version, strings.ReplaceAll(record, "COMMIT", r.Commit))
				}
				listed = append(listed, paths...)
			}
			for _, path := range find(record, "*") {
				if !slices.Contains(listed, path) {
					t.Errorf("%s belongs to no release in releases.txt", path)
				}
			}
		}
	}
}

// endedTest records why a test was skipped or failed.
type endedTest struct {
	testing.TB
	reason string
}

func (e *endedTest) Skipf(format string, args ...any) { e.end("skip: " + fmt.Sprintf(format, args...)) }
func (e *endedTest) Fatalf(format string, args ...any) {
	e.end("fail: " + fmt.Sprintf(format, args...))
}

func (e *endedTest) end(reason string) {
	e.reason = reason
	runtime.Goexit()
}

func TestReleaseBinaryNamesAMissingProgram(t *testing.T) {
	if testing.Short() {
		t.Skip("no release is built with -short")
	}
	r, dir := LastRelease(), t.TempDir()
	t.Setenv("PATH", dir)
	t.Setenv(r.Variable, "/given")
	if got := r.Binary(t); got != "/given" {
		t.Errorf("got %s, want the value of %s", got, r.Variable)
	}
	t.Setenv(r.Variable, "")
	for _, program := range []string{"git", "bash", "flock", "tar"} {
		for selected, want := range map[string]string{"": "skip", "1": "fail"} {
			t.Setenv(Releases.Variable(), selected)
			ended := &endedTest{TB: t}
			var wg sync.WaitGroup
			wg.Go(func() { r.BinaryInEveryRun(ended) })
			wg.Wait()
			if !strings.HasPrefix(ended.reason, want) || !strings.Contains(ended.reason, program+" is not installed") {
				t.Errorf("got %q, want the test to %s and name %s", ended.reason, want, program)
			}
		}
		if err := os.WriteFile(filepath.Join(dir, program), nil, 0o755); err != nil {
			t.Fatal(err)
		}
	}
}
