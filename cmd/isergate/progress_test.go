package main

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func TestRateAndTimeLeft(t *testing.T) {
	var history rateHistory
	for i, step := range []struct {
		reading
		want string
	}{
		{reading{"a", 0, 100 << 20, "bytes"}, "a"},
		{reading{"a", 10 << 20, 90 << 20, "bytes"}, "a, 10 MiB/s, 9s left"},
		{reading{"a", 10 << 20, 90 << 20, "bytes"}, "a, 5 MiB/s, 18s left"},
		{reading{"next phase", 1 << 20, 0, "bytes"}, "next phase"},
		{reading{"no total", 2 << 20, 0, "bytes"}, "no total, 1 MiB/s"},
		{reading{"b", 0, 201, "volumes"}, "b"},
		{reading{"b", 2, 200, "volumes"}, "b, 2.0 volumes/s, 1m40s left"},
		{backlog("c", 8<<20), "c"},
		{backlog("growing", 9<<20), "growing"},
		{backlog("c", 6<<20), "c, 1 MiB/s, 6s left"},
	} {
		if got := history.describe(time.Unix(int64(i), 0), step.reading); got != step.want {
			t.Errorf("step %d: got %q, want %q", i, got, step.want)
		}
	}
	for i := range 20 {
		if got := history.describe(time.Unix(int64(10+i), 0), backlog("stalled", 6<<20)); i > 15 && got != "stalled" {
			t.Errorf("a stalled task has an estimate: %s", got)
		}
	}
}

// showProgress shows two readings, a warning, and a third reading with the text of the second.
func showProgress(t *testing.T, c *cli) {
	synctest.Test(t, func(*testing.T) {
		var n int64
		stop := c.meter(func() reading {
			n++
			return reading{fmt.Sprint("a long\nname, step ", min(n, 2)), n << 20, 4 << 20, "bytes"}
		})
		time.Sleep(2500 * time.Millisecond)
		c.warn("w")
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
		if showProgress(t, &cli{stderr: &stderr, output: output}); stderr.String() != want {
			t.Errorf("got %q, want %q", &stderr, want)
		}
	}
}

func TestProgressOnTerminal(t *testing.T) {
	t.Setenv("TERM", "xterm")
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	defer screen.Close()
	fd := int(screen.Fd())
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err != nil || unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0) != nil || unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Col: 31}) != nil {
		t.Fatal("cannot set up the terminal")
	}
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	showProgress(t, &cli{stderr: terminal})
	_ = terminal.Close()
	got, _ := io.ReadAll(screen) // ends with EIO
	cut := "a long nam…2, 1 MiB/s, 4s left" + eraseLine
	if want := "a long name, step 1" + eraseLine + cut + "isergate: warning: w\r\n" + cut; string(got) != want {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}
