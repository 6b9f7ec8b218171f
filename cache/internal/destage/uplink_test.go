package destage

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/journal"
)

func TestObjectsAreSizedToTheLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, lsn := bare(8<<20), uint64(0)
		for i, step := range []struct {
			paced bool
			mib   int // of the object that is cut
			took  time.Duration
		}{
			{true, 8, time.Second},
			{true, 8, 2 * shrinkFor},
			{false, 8, 20 * time.Second}, // slow, but no writer waits
			{true, 2, 5 * time.Second},
			{true, 2, time.Millisecond}, // the link has recovered
			{true, 8, 5 * time.Second},
			{true, 2, 5 * time.Second}, // latency, not bandwidth
			{true, 8, 5 * time.Second},
			{true, 8, 5 * time.Second},
		} {
			for range 8 {
				lsn++
				d.Add([]Record{{Record: journal.Record{LSN: lsn, PayloadBytes: 1 << 20}, Charge: 1 << 20}})
			}
			if step.paced {
				d.Turnaround()
			}
			recs, _ := d.cut(true, false)
			if len(recs) != step.mib {
				t.Fatalf("object %d has %d MiB, want %d", i, len(recs), step.mib)
			}
			d.depart(recs)
			time.Sleep(step.took)
			d.measurePut(recs, int64(step.mib)<<20, step.took)
		}
	})
}

func TestTurnaroundLeavesOutAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := bare(8 << 20)
		d.changed = make(chan struct{})
		after := func(sleep, want time.Duration) {
			t.Helper()
			if time.Sleep(sleep); d.Turnaround() != want {
				t.Errorf("turnaround %s, want %s", d.Turnaround(), want)
			}
		}
		d.depart([]Record{{Record: journal.Record{LSN: 1}, Charge: 8 << 20}})
		after(time.Second, time.Second)
		d.failing = true
		after(time.Hour, 0)
		d.succeeded()
		after(time.Second, time.Second)
		d.Drop(1)
		after(time.Second, 0)
	})
}
