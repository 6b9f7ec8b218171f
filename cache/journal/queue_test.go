package journal

import (
	"math/rand/v2"
	"testing"
	"time"
)

// A volume's entries keep their order, and an entry that is not independent follows all earlier ones.
func TestQueueOrder(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		var q queue
		waiting := map[*Entry]bool{}
		overtaken := 0
		for step := 0; step < 400 || q.len() > 0; step++ {
			if step < 400 && (q.len() == 0 || r.IntN(5) < 3) {
				e := &Entry{Record: Record{Volume: [16]byte{byte(r.IntN(4))}}, Independent: r.IntN(10) > 0, cost: BlockSize << r.IntN(9)}
				waiting[e] = true
				q.push(e)
				continue
			}
			e := q.pop()
			delete(waiting, e)
			for other := range waiting {
				if other.number > e.number {
					continue
				}
				if overtaken++; !e.Independent || other.Volume == e.Volume {
					t.Fatalf("seed %d: entry %d overtook entry %d", seed, e.number, other.number)
				}
			}
		}
		if overtaken == 0 || len(q.last) != 0 {
			t.Fatalf("seed %d: %d entries were overtaken, and %d volumes are remembered", seed, overtaken, len(q.last))
		}
	}
}

func TestQueueSharesBytes(t *testing.T) {
	var q queue
	push := func(volume byte, cost int64) {
		q.push(&Entry{Record: Record{Volume: [16]byte{volume}}, Independent: true, cost: cost})
	}
	for range 64 {
		push(1, 1<<20)
	}
	push(2, 8<<10)
	var bytes [3]int64
	for range 2000 {
		e := q.pop()
		bytes[e.Volume[0]] += e.cost
		push(e.Volume[0], e.cost)
	}
	if d := bytes[1] - bytes[2]; d > 1<<20 || d < -1<<20 {
		t.Errorf("the volumes got %d and %d bytes", bytes[1], bytes[2])
	}
}

func TestBatchSizeFollowsTheDevice(t *testing.T) {
	for _, c := range []struct {
		sync                time.Duration
		bytesPerMicro, want int64
	}{{20 * time.Microsecond, 2000, shortBatch}, {5 * time.Millisecond, 400, 4e6}} {
		var p pace
		for i := range 100 {
			if i%2 == 1 {
				p.note(8<<10, 50*c.sync) // something else was in the way
			}
			for _, n := range []int64{8 << 10, 1 << 20} {
				p.note(n, c.sync+time.Duration(n/c.bytesPerMicro)*time.Microsecond)
			}
		}
		if got := p.bytes(); got < c.want*9/10 || got > c.want*11/10 {
			t.Errorf("syncs of %v: batches of %d bytes, want about %d", c.sync, got, c.want)
		}
	}
}

func TestBatchesGrowAtOnceWhenSyncsTurnSlow(t *testing.T) {
	var p pace
	batches := func(count int, took time.Duration) int64 {
		for range count {
			p.note(shortBatch, took)
		}
		return p.bytes()
	}
	p.note(8<<10, 20*time.Microsecond)
	for _, c := range []struct {
		count int
		took  time.Duration
		want  int64
	}{
		{10, 200 * time.Microsecond, shortBatch},
		{1, 250 * time.Millisecond, shortBatch}, // one slow sync
		{1, 250 * time.Millisecond, 2 << 20},
		{1, 200 * time.Microsecond, shortBatch},
		{10, 30 * time.Millisecond, shortBatch}, // a busy machine
	} {
		if got := batches(c.count, c.took); got != c.want {
			t.Errorf("after %d more batches of %v: batches of %d bytes, want %d", c.count, c.took, got, c.want)
		}
	}
}

func TestOnlyWritesShortenBatches(t *testing.T) {
	for kind, want := range map[Kind]bool{KindFence: false, KindNote: false, KindData: true, KindZero: true} {
		var q queue
		for i, k := range []Kind{KindData, kind, KindData} {
			q.push(&Entry{Record: Record{Volume: [16]byte{byte(1 + i%2)}, Kind: k}, Independent: true})
		}
		if got := q.shared(time.Now()); got != want {
			t.Errorf("after another volume's %v record, shared is %t", kind, got)
		}
	}
}
