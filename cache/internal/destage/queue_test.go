package destage

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/journal"
)

// Objects are cut in order, without gaps, within the size limit and not too early. The counts stay
// right, also when records are dropped that were never cut.
func TestCut(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	const most = 1 << 20
	d := bare(most)
	next, cut := uint64(1), uint64(1)
	now := time.Now()
	for range 5000 {
		switch rng.IntN(4) {
		case 0, 1:
			for range 1 + rng.IntN(20) {
				n := uint32(rng.IntN(3)) * 64 << 10
				if rng.IntN(100) == 0 {
					n = 2 * most
				}
				d.Add([]Record{{Record: journal.Record{LSN: next, PayloadBytes: n}, At: now}})
				next++
			}
		case 2:
			pressed := rng.IntN(4) == 0
			waiting := d.unsent
			recs, wait := d.cut(pressed, false)
			if recs == nil {
				if pressed && cut < next || waiting >= most || (wait == 0) != (cut == next) {
					t.Fatalf("nothing was cut of %d bytes, LSN %d to %d, pressed %v, wait %v", waiting, cut, next-1, pressed, wait)
				}
				break
			}
			bytes := int64(0)
			for _, p := range recs {
				if p.LSN != cut {
					t.Fatalf("LSN %d was cut, %d is next", p.LSN, cut)
				}
				cut++
				bytes += int64(p.PayloadBytes)
			}
			if len(recs) > 1 && bytes > most || !pressed && waiting < most {
				t.Fatalf("%d records of %d bytes were cut of %d", len(recs), bytes, waiting)
			}
		case 3:
			lsn := cut - uint64(rng.IntN(50))
			if rng.IntN(10) == 0 {
				lsn = cut + uint64(rng.IntN(10))
			}
			if lsn < next { // else it wraps around, or was never written
				d.Drop(lsn)
				cut = max(cut, lsn+1)
			}
		}
		sum := int64(0)
		for i := d.sent; i < d.queue.len(); i++ {
			sum += int64(d.queue.at(i).PayloadBytes)
		}
		if sum != d.unsent || d.queue.len()-d.sent != int(next-cut) {
			t.Fatalf("%d bytes wait, not %d; %d records, not %d", sum, d.unsent, d.queue.len()-d.sent, next-cut)
		}
	}
}

// bare returns a destager without a home or a host.
func bare(objectBytes int64) *Destager {
	env := &work.Env{Node: &work.Node{MaxObjectBytes: objectBytes}, Event: func(_, _, _ string) {}}
	return New(env, nil, nil, NewNode(Options{MaxObjectAge: time.Hour}), nil, Settings{})
}

func writes(first, last uint64) (recs []Record) {
	for lsn := first; lsn <= last; lsn++ {
		recs = append(recs, Record{Record: journal.Record{Kind: journal.KindData, LSN: lsn, PayloadBytes: 512}, Charge: 4096, At: time.Now()})
	}
	return recs
}

func woken(d *Destager) bool {
	select {
	case <-d.Woken():
		return true
	default:
		return false
	}
}

func TestOnlyCommittedRecordsAreCut(t *testing.T) {
	d := bare(1 << 20)
	d.env.Replicated = true
	d.Add(writes(1, 5))
	woken(d)
	if recs, _ := d.cut(true, false); recs != nil {
		t.Fatalf("%d records were cut before a commit", len(recs))
	}
	d.Commit(3)
	if recs, _ := d.cut(true, false); !woken(d) || len(recs) != 3 {
		t.Errorf("%d records were cut, or the commit did not wake the loop", len(recs))
	}
}

func TestWakeBacklogSkipsCleanVolumes(t *testing.T) {
	d := bare(1 << 20)
	check := func(after string, want bool) {
		t.Helper()
		woken(d)
		if d.node.WakeBacklog(); woken(d) != want {
			t.Errorf("after %s: woken is %v", after, !want)
		}
	}
	check("the start", false)
	d.Add(writes(1, 4))
	d.Drop(2)
	check("a partial upload", true)
	if kept, charge, _ := d.Truncate(3); len(kept) != 1 || charge != 4096 {
		t.Errorf("%d records kept, %d bytes freed", len(kept), charge)
	}
	check("a partial truncation", true)
	d.Drop(3)
	check("the last upload", false)
	d.Add(writes(4, 4))
	d.Truncate(3)
	check("a full truncation", false)
}

func TestLastFreeing(t *testing.T) {
	d, recs := bare(1<<20), writes(1, 6)
	recs[1].Kind, recs[4].Kind = journal.KindZero, journal.KindZero
	for i, step := range []struct {
		change func()
		want   uint64
	}{
		{func() { d.Add(recs) }, 5},
		{func() { d.Truncate(4) }, 2},
		{func() { d.Drop(1) }, 2},
		{func() { d.Drop(2) }, 0},
	} {
		if step.change(); d.LastFreeing() != step.want {
			t.Errorf("step %d: LSN %d, want %d", i, d.LastFreeing(), step.want)
		}
	}
}

// A former owner that wakes up can be told to drop its records before its uploads have ended.
func TestTruncateBelowSentRecords(t *testing.T) {
	for keep := range 6 {
		d := bare(1 << 20)
		d.Add(writes(1, 3))
		d.cut(true, false)
		d.Add(writes(4, 5))
		d.Truncate(uint64(keep))
		if sent := min(keep, 3); d.sent != sent || d.unsent != int64(keep-sent)*512 {
			t.Errorf("keeping %d records leaves %d sent, and %d bytes unsent", keep, d.sent, d.unsent)
		}
	}
}

// A deep queue of large writes has several MiB that the replicas have not confirmed yet. They must not
// count towards a full object, or each object would be cut that much smaller.
func TestObjectsAreFullBehindUncommittedRecords(t *testing.T) {
	const record, perObject, lag, objects = 1 << 20, 8, 6, 10
	d := bare(perObject * record)
	d.env.Replicated = true
	uploads := 0
	for lsn := uint64(1); lsn <= objects*perObject+lag; lsn++ {
		d.Add([]Record{{Record: journal.Record{LSN: lsn, PayloadBytes: record}, At: time.Now()}})
		d.Commit(max(lsn, lag) - lag)
		if recs, _ := d.cut(false, false); len(recs) == perObject {
			uploads++
		} else if recs != nil {
			t.Fatalf("an object of %d records was cut at LSN %d", len(recs), lsn)
		}
	}
	if uploads != objects {
		t.Fatalf("%d objects were cut, want %d", uploads, objects)
	}

	d.Commit(objects*perObject + 1)
	d.Add([]Record{{Record: journal.Record{LSN: objects*perObject + lag + 1, PayloadBytes: 4 * record}, At: time.Now()}})
	woken(d)
	if recs, wait := d.cut(false, false); recs != nil || wait <= 0 {
		t.Fatalf("%d records were cut, and the rest waits for %v", len(recs), wait)
	}
	if d.Commit(objects*perObject + 2); !woken(d) {
		t.Error("a commit does not wake the loop that waits for it")
	}
	if recs, _ := d.cut(true, false); len(recs) != 2 {
		t.Errorf("%d records were cut under pressure, want the 2 committed ones", len(recs))
	}
}
