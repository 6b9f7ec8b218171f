package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
)

// checkout is a repository with one commit. Its parts can keep files in $NOTES.
type checkout struct {
	t *testing.T
	qualification
}

func newCheckout(t *testing.T, parts ...part) checkout {
	t.Chdir(t.TempDir())
	t.Setenv("NOTES", t.TempDir())
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	c := checkout{t, qualification{parts: parts, results: store(t.TempDir())}}
	c.shell("git init -q && git config user.name test && git config user.email test@example.com")
	c.commit()
	return c
}

func (c checkout) shell(command string) string {
	c.t.Helper()
	out, err := output("bash", "-c", command)
	if err != nil {
		c.t.Fatal(err)
	}
	return out
}

func (c checkout) commit() string {
	return c.shell("echo >>file && git add . && git commit -qm change && git rev-parse HEAD")
}

// want runs the named parts, and matches the output followed by "ok" or the error.
func (c checkout) want(ctx context.Context, pattern string, names ...string) {
	c.t.Helper()
	var out strings.Builder
	c.out = &out
	end := "ok"
	if err := c.run(ctx, names, false); err != nil {
		end = err.Error()
	}
	if got := out.String() + end; !regexp.MustCompile("(?s)" + pattern).MatchString(got) {
		c.t.Errorf("want %s, got:\n%s", pattern, got)
	}
}

func TestResumesAfterAnInterruption(t *testing.T) {
	c := newCheckout(t,
		part{name: "a", release: true, lane: alone, shell: "printf a >>$NOTES/ran"},
		part{name: "b", release: true, shell: "printf b >>$NOTES/ran; [ -e $NOTES/began ] || exec sleep 600 >$NOTES/began"},
		part{name: "c", release: true, shell: "printf c >>$NOTES/ran"})
	ctx, interrupt := context.WithCancel(t.Context())
	go func() {
		defer interrupt()
		for ctx.Err() == nil {
			if _, err := os.Stat(filepath.Join(os.Getenv("NOTES"), "began")); err == nil {
				c.want(ctx, "another run still writes", "b")
				return
			}
			time.Sleep(time.Millisecond)
		}
	}()
	c.want(ctx, "passed\nb .*unfinished\nc .*not run\n1 of 3.*canceled$")
	c.want(t.Context(), "3 of 3.*ok$")
	c.want(t.Context(), "^PART.*3 of 3.*ok$")
	if ran := c.shell("cat $NOTES/ran"); ran != "abbc" {
		t.Errorf("ran %s", ran)
	}
}

func TestResultsBelongToTheirInputs(t *testing.T) {
	ctx := t.Context()
	t.Setenv("ISERGATE_BINARY", "another")
	t.Setenv("GOGC", "400")
	c := newCheckout(t,
		part{name: "a", release: true, shell: "[ -e $NOTES/fixed ]"},
		part{name: "b", release: true, lane: background, shell: `[ -z "$ISERGATE_BINARY$GOGC" ]`})
	first := c.commit()
	c.want(ctx, "FAILED: exit status 1\nb .*passed.*1 of 2 parts have not passed")
	c.shell("touch $NOTES/fixed")
	c.want(ctx, `passed \(failed runs: 1\).*ok$`)
	second := c.commit()
	c.want(ctx, `a +`+second[:8]+`.*b +`+first[:8]+".*outdated, was passed.*1 outdated.*ok$", "a")
	c.want(ctx, "^b: started.*2 of 2.*ok$")
	c.shell("git revert --no-edit HEAD")
	c.want(ctx, "^PART.*"+first[:8]+".*2 of 2.*ok$")
	c.shell("truncate -s 5 " + string(c.results) + "/a/*.json")
	c.want(ctx, "^a: started.*2 of 2.*ok$")
	c.want(ctx, `^no part "x": choose from a, b$`, "x")
	c.shell("touch new.go")
	c.want(ctx, "^results name their commit.*new.go")
}

func TestOtherPartsRunOnlyByName(t *testing.T) {
	c := newCheckout(t, part{name: "a", release: true, shell: "true"}, part{name: "b", shell: "false"})
	c.want(t.Context(), "1 of 1 parts passed.*ok$")
	c.want(t.Context(), "^b: started.*FAILED.*1 of 1 parts have not passed", "b")
}

func TestPartsCoverTheTreeAndAreDocumented(t *testing.T) {
	t.Chdir("../..")
	if _, err := plan(parts, listTier); err != nil {
		t.Error(err)
	}
	guide, err := os.ReadFile("CONTRIBUTING.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range parts {
		if !strings.Contains(string(guide), "`"+p.name+"`") {
			t.Errorf("CONTRIBUTING.md does not say when to run part %s", p.name)
		}
	}
}

func TestChangeDuringARunIsNoPass(t *testing.T) {
	for change, want := range map[string]string{"echo >>file": "M file", "git commit --allow-empty -m other": "checkout moved"} {
		newCheckout(t, part{name: "a", release: true, shell: change}).want(t.Context(), "unfinished\n0 of 1.*"+want)
	}
}

func TestSkipIsNoPass(t *testing.T) {
	p := part{tests: map[string][]string{"./a": {"TestA"}, "./b": {"TestA"}}}
	const pass = "--- PASS: TestA (1s)\n"
	for log, want := range map[string]verdict{
		pass + pass:                      passed,
		pass + "--- PASS: TestAB (1s)\n": skipped,
		pass + pass + "    --- SKIP: TestA/root (0s)\n": skipped,
		pass + pass + "NOT RUN: the upgrade\n":          skipped,
	} {
		if got, _ := p.judge(log, nil); got != want {
			t.Errorf("%s, want %s for:\n%s", got, want, log)
		}
	}
	if got, detail := p.judge(pass+"--- FAIL: TestA (1s)\n", errors.New("exit")); got != failed || detail != "TestA" {
		t.Error(got, detail)
	}
}

func TestEachTestBelongsToOnePart(t *testing.T) {
	list := func(tier testtier.Tier) ([]string, error) {
		return map[testtier.Tier][]string{testtier.Long: {"./p A", "./p B", "./p C"}, testtier.Soak: {"./p C"}}[tier], nil
	}
	some := []part{{tier: testtier.Long, match: "B"}, {tier: testtier.Long}, {tier: testtier.Soak}, {tier: testtier.Lab}}
	planned, err := plan(some[:3], list)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{"B", "A", "C"} {
		if !reflect.DeepEqual(planned[i].tests, map[string][]string{"./p": {want}}) {
			t.Errorf("part %d has %v, want %s", i, planned[i].tests, want)
		}
	}
	if _, err := plan(some[:2], list); err == nil {
		t.Error("accepted a test without a part")
	}
	if _, err := plan(some, list); err == nil {
		t.Error("accepted a part without a test")
	}
}
