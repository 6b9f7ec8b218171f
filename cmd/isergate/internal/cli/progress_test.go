package cli

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestRateAndTimeLeft(t *testing.T) {
	var history rateHistory
	for i, step := range []struct {
		Reading
		want string
	}{
		{Reading{"a", 0, 100 << 20, "bytes"}, "a"},
		{Reading{"a", 10 << 20, 90 << 20, "bytes"}, "a, 10 MiB/s, 9s left"},
		{Reading{"a", 10 << 20, 90 << 20, "bytes"}, "a, 5 MiB/s, 18s left"},
		{Reading{"next phase", 1 << 20, 0, "bytes"}, "next phase"},
		{Reading{"no total", 2 << 20, 0, "bytes"}, "no total, 1 MiB/s"},
		{Reading{"b", 0, 201, "volumes"}, "b"},
		{Reading{"b", 2, 200, "volumes"}, "b, 2.0 volumes/s, 1m40s left"},
		{Backlog("c", 8<<20), "c"},
		{Backlog("growing", 9<<20), "growing"},
		{Backlog("c", 6<<20), "c, 1 MiB/s, 6s left"},
	} {
		if got := history.describe(time.Unix(int64(i), 0), step.Reading); got != step.want {
			t.Errorf("step %d: got %q, want %q", i, got, step.want)
		}
	}
	for i := range 20 {
		if got := history.describe(time.Unix(int64(10+i), 0), Backlog("stalled", 6<<20)); i > 15 && got != "stalled" {
			t.Errorf("a stalled task has an estimate: %s", got)
		}
	}
}

// showProgress shows two readings, a warning, and a third reading with the text of the second.
func showProgress(t *testing.T, c *Env) {
	synctest.Test(t, func(*testing.T) {
		var n int64
		stop := c.Meter(func() Reading {
			n++
			return Reading{fmt.Sprint("a long\nname, step ", min(n, 2)), n << 20, 4 << 20, "bytes"}
		})
		time.Sleep(2500 * time.Millisecond)
		c.Warn("w")
		time.Sleep(time.Second)
		stop()
	})
}

func TestProgressWithoutTerminal(t *testing.T) {
	for output, want := range map[string]string{
		"table": "a long\nname, step 1\na long\nname, step 2, 1 MiB/s, 4s left\nisergate: warning: w\n",
		"json":  `{"progress":"a long\nname, step 1"}` + "\n" + `{"progress":"a long\nname, step 2, 1 MiB/s, 4s left"}` + "\n" + `{"warning":"w"}` + "\n",
	} {
		var stderr strings.Builder
		if showProgress(t, &Env{Stderr: &stderr, Output: output}); stderr.String() != want {
			t.Errorf("got %q, want %q", &stderr, want)
		}
	}
}
