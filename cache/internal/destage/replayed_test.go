package destage

import (
	"testing"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/journal"
)

func TestReplayedIsAdoptedInPlace(t *testing.T) {
	record := func(lsn int) Record {
		return Record{Record: journal.Record{Kind: journal.KindData, LSN: uint64(lsn), PayloadBytes: 512}, Charge: 1}
	}
	for _, c := range []struct{ kept, stored int }{{0, 0}, {1, 0}, {64, 63}, {65, 64}, {128, 128}, {200, 70}} {
		var b Replayed
		for lsn := range 300 {
			b.Push(record(lsn + 1))
		}
		b.Truncate(uint64(c.kept))
		b.Push(record(c.kept + 1))
		d := &Destager{env: &work.Env{Node: new(work.Node)}, node: NewNode(Options{})}
		d.Adopt(&b, c.stored)
		if d.queue.at(0) != b.At(c.stored) || d.unsent != int64(c.kept+1-c.stored)*512 {
			t.Errorf("%+v: the records were copied, or %d unsent bytes are wrong", c, d.unsent)
		}
		d.Add([]Record{record(c.kept + 2)})
		recs, _ := d.Drop(1000)
		for i, r := range recs {
			if r.LSN != uint64(c.stored+1+i) || len(recs) != c.kept+2-c.stored {
				t.Fatalf("%+v: record %d of %d has LSN %d", c, i, len(recs), r.LSN)
			}
		}
	}
}
