package logqueue

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// destination calls before ahead of each write. It may block, or limit the write with an error.
type destination struct {
	before func() (accept int, err error)

	mu   sync.Mutex
	text strings.Builder
}

func (d *destination) Write(p []byte) (int, error) {
	n, err := d.before()
	if err != nil {
		p = p[:n]
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.text.Write(p)
	return len(p), err
}

func (d *destination) String() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.text.String()
}

func newQueue(before func() (int, error)) (*Queue, *destination) {
	d := &destination{before: before}
	return New(d, func(n uint64) []byte { return fmt.Appendf(nil, "dropped %d\n", n) }), d
}

func kilobyte(n int) string { return fmt.Sprintf("%01023d\n", n) }

func TestWorkingDestinationHasALineWhenWriteReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, d := newQueue(func() (int, error) { time.Sleep(time.Millisecond); return 0, nil })
		for i := range 10 {
			if fmt.Fprintln(q, i); !strings.HasSuffix(d.String(), fmt.Sprintln(i)) || q.Fault() != nil {
				t.Fatalf("after line %d: %q, %v", i, d, q.Fault())
			}
		}
	})
}

func TestStalledDestination(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const fit, excess = maxBytes >> 10, 100
		resume := make(chan struct{})
		q, d := newQueue(func() (int, error) { <-resume; return 0, nil })
		began := time.Now()
		for i := range 1 + excess + fit {
			fmt.Fprint(q, kilobyte(i))
		}
		if took := time.Since(began); took > maxWait || q.Dropped() != excess {
			t.Errorf("the writes took %v, and %d were dropped", took, q.Dropped())
		}
		q.Flush()
		if q.Flush(); time.Since(began) > maxWait+flushLimit {
			t.Errorf("Flush returned after %v", time.Since(began))
		}
		if time.Sleep(stallAfter); q.Fault() == nil {
			t.Error("a stall is no fault")
		}

		close(resume)
		synctest.Wait()
		var want strings.Builder
		want.WriteString(kilobyte(0) + "dropped 100\n")
		for i := range fit {
			want.WriteString(kilobyte(1 + excess + i))
		}
		if d.String() != want.String() {
			t.Errorf("got %d bytes, want the first line, the report and the newest lines in %d", len(d.String()), want.Len())
		}
		if time.Sleep(reportEvery); q.Fault() != nil {
			t.Errorf("the fault remains: %v", q.Fault())
		}
	})
}

func TestFlushWaitsForAReaderThatResumesLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, d := newQueue(func() (int, error) { time.Sleep(time.Minute); return 0, nil })
		fmt.Fprintln(q, "last")
		time.Sleep(time.Minute - time.Second)
		if q.Flush(); d.String() != "last\n" {
			t.Errorf("%q", d)
		}
		time.Sleep(time.Minute)
	})
}

func TestStallIsAFaultBeforeLinesAreDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, _ := newQueue(func() (int, error) { time.Sleep(2 * stallAfter); return 0, nil })
		fmt.Fprintln(q, "line")
		for i, want := range []bool{false, true, false} {
			if (q.Fault() != nil) != want {
				t.Errorf("after %d periods: %v", i, q.Fault())
			}
			time.Sleep(stallAfter)
		}
	})
}

func TestSlowDestinationCostsCallersLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, d := newQueue(func() (int, error) { time.Sleep(maxWait - time.Millisecond); return 0, nil })
		var waited time.Duration
		began := time.Now()
		for range 1000 {
			before := time.Now()
			fmt.Fprintln(q, "line")
			waited += time.Since(before)
			time.Sleep(maxWait)
		}
		if q.Flush(); waited > maxWait+time.Since(began)/waitShare || d.String() != strings.Repeat("line\n", 1000) {
			t.Errorf("callers waited for %v of %v, and %d bytes arrived", waited, time.Since(began), len(d.String()))
		}
	})
}

func TestEveryLineIsWrittenOrReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const writers, each = 4, 3000
		q, d := newQueue(func() (int, error) { time.Sleep(400 * time.Microsecond); return 0, nil })
		var running sync.WaitGroup
		for range writers {
			running.Go(func() {
				for i := range each {
					fmt.Fprint(q, kilobyte(i))
					time.Sleep(100 * time.Microsecond)
				}
			})
		}
		if running.Wait(); q.Fault() == nil {
			t.Error("dropping lines is no fault")
		}
		q.Flush()
		var written, reports, reported uint64
		for line := range strings.Lines(d.String()) {
			var n uint64
			if _, err := fmt.Sscanf(line, "dropped %d", &n); err == nil {
				reports, reported = reports+1, reported+n
			} else {
				written++
			}
		}
		if reported != q.Dropped() || written+reported != writers*each || reports != 2 {
			t.Errorf("%d lines written, %d dropped, and %d in %d reports", written, q.Dropped(), reported, reports)
		}
	})
}

func TestFailingDestination(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		accept, failure := 2, error(syscall.ENOSPC)
		q, d := newQueue(func() (int, error) { return accept, failure })
		fmt.Fprintln(q, "first")
		accept = 0
		if _, err := fmt.Fprintln(q, "second"); err != nil || q.Fault() != failure || q.Dropped() != 2 {
			t.Errorf("%v; fault %v, %d dropped", err, q.Fault(), q.Dropped())
		}
		failure = nil
		if fmt.Fprintln(q, "third"); d.String() != "fi\ndropped 2\nthird\n" {
			t.Errorf("%q", d)
		}
	})
}
