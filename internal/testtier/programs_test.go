package testtier

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
)

// outcome records how a helper ends a test.
type outcome struct {
	testing.TB
	text string
}

func (o *outcome) Skipf(format string, args ...any)  { o.end("skip: "+format, args) }
func (o *outcome) Fatalf(format string, args ...any) { o.end("fail: "+format, args) }

func (o *outcome) end(format string, args []any) {
	o.text = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestNeedNamesTheProgram(t *testing.T) {
	const present = "/proc/self/exe"
	for _, c := range []struct {
		selected                  Tier
		requireAll, program, want string
	}{
		{"", "1", present, "skip: needs " + present + ": run make test-system"},
		{System, "1", present, "run"},
		{Lab, "", present, "run"},
		{System, "", "no-such-program", "skip: no-such-program is not installed"},
		{System, "1", "no-such-program", "fail: no-such-program is not installed"},
	} {
		for _, tier := range All {
			t.Setenv(tier.Variable(), "")
		}
		t.Setenv(c.selected.Variable(), "1")
		t.Setenv("ISERGATE_REQUIRE_ALL", c.requireAll)
		got := &outcome{t, "run"}
		var test sync.WaitGroup
		test.Go(func() { System.Need(got, c.program) })
		if test.Wait(); !strings.HasPrefix(got.text, c.want) {
			t.Errorf("%+v: %s", c, got.text)
		}
	}
}
