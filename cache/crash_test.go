package cache

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// TestCrash cuts the power at random moments, several times over, and compares what is
// there afterwards with the history: exactly the writes up to some LSN, in order, among
// them all that were acknowledged at a level that survives (P1 to P4). At the end the volume is restored from the
// bucket alone, and must be such a prefix too (P2).
func TestCrash(t *testing.T) {
	from, to := seeds(t, 20, 10)
	count := newTally(t)
	for seed := from; seed < to; seed++ {
		count.round()
		if !t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			if spillsIn(seed) { // in fake time, because a slow volume is given a moment
				synctest.Test(t, func(t *testing.T) { crashRun(t, seed, count) })
			} else {
				crashRun(t, seed, count)
			}
		}) {
			t.Errorf("run it again with ISERGATE_SEED=%d", seed)
		}
	}
	if count.rounds >= 10 && count.faults[lentFromMemory] == 0 {
		t.Error("no read was served from hot blocks")
	}
}

const lentFromMemory = "reads lent from a memory that evicts constantly"

// histWrite is a write of the history. lsn is 0 until it was assigned.
type histWrite struct {
	kind   journal.Kind
	off, n int64
	data   []byte // for Same one block
	size   int64  // of the volume, for a Note
	lsn    LSN
	acked  Level // 0: never acknowledged
}

// history is what was written to one volume, whoever answered.
type history struct {
	cfg     VolumeConfig
	count   *tally
	mu      sync.Mutex
	writes  []*histWrite
	claimed LSN // the highest object watermark that was ever reported

	atObject LSN  // the highest that was acknowledged at `object`
	degrades bool // on-unmet=degrade is in force, or was
	unread   bool // compare checks only the LSN and the size
}

func (h *history) note(w *histWrite) {
	h.mu.Lock()
	h.writes = append(h.writes, w)
	h.mu.Unlock()
}

// drop forgets a write that was never handed to the journal.
func (h *history) drop(w *histWrite) {
	h.mu.Lock()
	h.writes = slices.DeleteFunc(h.writes, func(x *histWrite) bool { return x == w })
	h.mu.Unlock()
}

// image is the volume's content as of lsn.
func (h *history) image(lsn LSN, size int64) []byte {
	slices.SortFunc(h.writes, func(a, b *histWrite) int { return int(a.lsn) - int(b.lsn) })
	img := make([]byte, size)
	for _, w := range h.writes {
		if w.lsn == 0 || w.lsn > lsn {
			continue
		}
		if w.kind == journal.KindNote {
			continue
		}
		part := img[w.off : w.off+w.n]
		switch w.kind {
		case journal.KindData:
			copy(part, w.data)
		case journal.KindZero:
			clear(part)
		case journal.KindSame:
			for i := 0; i < len(part); i += len(w.data) {
				copy(part[i:], w.data)
			}
		}
	}
	return img
}

// check compares a volume with the history as of its LSN, and forgets what was lost.
func (h *history) check(t *testing.T, v *Volume, survives Level) {
	t.Helper()
	if err := h.compare(t, v, survives); err != nil {
		t.Fatal(err)
	}
}

// compare is check, and returns the error of a read.
func (h *history) compare(t *testing.T, v *Volume, survives Level) error {
	t.Helper()
	lsn := max(v.acked.get().LSN, v.local.get().LSN)
	collects := v.e.FormatLevel() >= volumelog.Format3 // and takes LSNs that the history lacks
	if collects && survives > Memory {
		lsn = v.began // it may have reused those of lost writes already
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	var top LSN
	for _, w := range h.writes {
		if w.acked >= survives && w.lsn > lsn {
			h.count.violated(t, lostWrites, "volume %s: LSN %d was acknowledged at %s, and the volume ends at LSN %d", h.cfg.Name, w.lsn, w.acked, lsn)
		}
		if w.lsn <= lsn {
			top = max(top, w.lsn)
		}
	}
	if top != lsn && !collects {
		h.count.violated(t, noPrefix, "volume %s ends at LSN %d, which nobody wrote; the history has %d", h.cfg.Name, lsn, top)
	}
	size := h.sizeAt(lsn)
	if v.size.Load() != size {
		h.count.violated(t, noPrefix, "volume %s at LSN %d has %d bytes, the history says %d", h.cfg.Name, lsn, v.size.Load(), size)
	}
	// Forget the lost writes even if a read fails, because collection can reuse their LSNs.
	defer func() {
		h.writes = slices.DeleteFunc(h.writes, func(w *histWrite) bool { return w.lsn == 0 || w.lsn > lsn })
	}()
	if h.unread {
		return nil
	}
	want := h.image(lsn, size)
	for off := int64(0); off < int64(len(want)); off += 256 << 10 {
		n := min(256<<10, int64(len(want))-off)
		b, err := v.Read(t.Context(), off, n)
		for try := 0; errors.Is(err, ErrBusy) && try < 20; try++ { // a fault of the bucket, which ends
			b, err = v.Read(t.Context(), off, n)
		}
		if err != nil {
			return fmt.Errorf("volume %s: read %d+%d: %w", h.cfg.Name, off, n, err)
		}
		got := bytes.Join(b.Buffers(), nil)
		b.Release()
		if w := want[off : off+n]; !bytes.Equal(got, w) {
			for i := 0; i < len(got); i += sectorBytes {
				if !bytes.Equal(got[i:i+sectorBytes], w[i:i+sectorBytes]) {
					h.count.violated(t, wrongData, "volume %s at LSN %d, sector %d: has stamp %x, the history says %x", h.cfg.Name, lsn, (off+int64(i))/sectorBytes, got[i:i+8], w[i:i+8])
					return nil
				}
			}
		}
	}
	h.count.compared(h.writes, lsn, survives, size)
	return nil
}

// sizeAt is the size of the volume as of lsn.
func (h *history) sizeAt(lsn LSN) int64 {
	size := h.cfg.SizeBytes
	for _, w := range h.writes {
		if w.lsn != 0 && w.lsn <= lsn {
			size = max(size, w.size)
		}
	}
	return size
}

// stamp fills data with values that no other write has. Each sector ends with its own CRC32C, as file systems and databases write them: then all
// data of a length has the same CRC32C, and what is checked by a CRC alone cannot tell old from new.
func stamp(rng *rand.Rand, data []byte) {
	id := rng.Uint64() | 1
	for i := 0; i+8 <= len(data); i += 8 {
		binary.LittleEndian.PutUint64(data[i:], id+uint64(i))
	}
	for ; len(data) >= sectorBytes; data = data[sectorBytes:] {
		binary.LittleEndian.PutUint32(data[sectorBytes-4:], crc32.Checksum(data[:sectorBytes-4], castagnoli))
	}
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// write does one random write and notes it.
func (h *history) write(ctx context.Context, v *Volume, rng *rand.Rand) error {
	bs := int64(h.cfg.BlockSize)
	blocks := v.size.Load() / bs
	place := func(most int64) (off, n int64) {
		n = 1 + rng.Int64N(most)
		if rng.IntN(3) == 0 {
			return rng.Int64N(min(64, blocks-n)+1) * bs, n * bs // a place that is written again and again
		}
		return rng.Int64N(blocks-n+1) * bs, n * bs
	}
	w := &histWrite{}
	fua := rng.IntN(8) == 0
	due := v.Due(fua)
	var err error
	var o *op
	var lsn LSN
	switch rng.IntN(10) {
	case 0:
		w.kind = journal.KindZero
		w.off, w.n = place(blocks / 2)
		if o, err = v.reserve(ctx, 0, nil); err == nil {
			h.note(w)
			lsn, err = o.submit(journal.Record{Kind: w.kind, Offset: uint64(w.off), Length: uint64(w.n)}, due, caller)
		}
	case 1:
		w.kind = journal.KindSame
		w.off, w.n = place(blocks / 4)
		w.data = make([]byte, bs)
		stamp(rng, w.data)
		if o, err = v.reserve(ctx, bs, nil); err == nil {
			copy(o.mem.bufs[0], w.data)
			h.note(w)
			lsn, err = o.submit(journal.Record{Kind: w.kind, Offset: uint64(w.off), Length: uint64(w.n), PayloadBytes: uint32(bs)}, due, caller)
		}
	default:
		w.kind = journal.KindData
		w.off, w.n = place(32 << 10 / bs)
		w.data = make([]byte, w.n)
		stamp(rng, w.data)
		if o, err = v.reserve(ctx, w.n, nil); err == nil {
			rest := w.data
			for _, b := range o.mem.bufs {
				rest = rest[copy(b, rest):]
			}
			h.note(w)
			l, batched := Landing{o: o, off: w.off, n: w.n}, false
			if ready := make(chan bool, 1); w.off/bs%2 == 1 {
				var batch Batch
				if batch, batched, err = l.Submit(fua, func(reached bool) { ready <- reached }); batched {
					lsn, due = LSN(o.entry.LSN), o.due
					batch.Start()
					<-ready
				}
			}
			if !batched && err == nil {
				lsn, err = o.submit(l.record(), due, caller)
			}
		}
	}
	if err != nil {
		h.drop(w)
		return err
	}
	return h.finish(ctx, w, o, due, lsn)
}

// finish waits for the answer and notes it.
func (h *history) finish(ctx context.Context, w *histWrite, o *op, due Level, lsn LSN) error {
	h.mu.Lock()
	w.lsn = lsn
	h.mu.Unlock()
	if err := o.finish(ctx); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	w.acked = due
	if h.degrades {
		w.acked = min(due, Local) // and that is announced
	}
	if w.acked == Object {
		h.atObject = max(h.atObject, w.lsn)
	}
	return nil
}

// collectsIn reports whether a life of a campaign collects garbage. Of four seeds, one stays at
// format level 2, and one is upgraded after its first life.
func collectsIn(seed uint64, life int) bool { return seed%4 > 1 || seed%4 == 1 && life > 0 }

// spillsIn reports whether a seed has a neighbour that pushes records out of the journal.
func spillsIn(seed uint64) bool { return seed%8 == 2 }

// crowdOut holds back the uploads of some volumes, each until a random moment, while a neighbour
// writes more than the journal holds.
func crowdOut(ctx context.Context, t *testing.T, neighbour *Volume, vs []*Volume, rng *rand.Rand) func() {
	const writes = 60
	resume := map[int][]func(){}
	for _, v := range vs {
		if rng.IntN(4) > 0 {
			end, err := v.PauseUploads()
			succeed(t, err)
			at := writes/2 + rng.IntN(writes/2)
			resume[at] = append(resume[at], end)
		}
	}
	neighbour.HoldCollection()
	return func() {
		for i := range writes {
			if err := tryPut(ctx, neighbour, 0, 1<<17, 1, false); err != nil && ctx.Err() == nil {
				t.Errorf("the neighbour's write: %v", err)
			}
			time.Sleep(time.Millisecond)
			for _, end := range resume[i] {
				end()
			}
		}
	}
}

func (c *tally) collected(e *Engine) {
	for _, v := range e.all() {
		c.fault("KiB relocated by collection", int(v.BucketUsage().RelocatedBytes>>10))
		c.fault("KiB deleted by collection", int(v.BucketUsage().DeletedBytes>>10))
	}
}

func crashRun(t *testing.T, seed uint64, count *tally) {
	rng := rand.New(rand.NewPCG(seed, 1))
	w := newWorld()
	levels := []Policy{{Ack: Local, Flush: Local}, {Ack: Object, Flush: Object}, {Ack: Memory, Flush: Local}, {Ack: Local, Flush: Object}}
	var hs []*history
	for i := range 1 + rng.IntN(3) {
		cfg := w.config(fmt.Sprint("v", i), byte(i+1))
		cfg.Policy = levels[rng.IntN(len(levels))]
		if rng.IntN(2) == 0 {
			cfg.BlockSize = 4096
		}
		hs = append(hs, &history{cfg: cfg, count: count})
	}
	for life := range 2 + rng.IntN(3) {
		w.collects, w.spills = collectsIn(seed, life), spillsIn(seed)
		w = oneLife(t, w, hs, rng, life == 0, count)
		if t.Failed() {
			return
		}
	}
	w.collects = collectsIn(seed, 1)
	restoreAll(t, w, hs)
}

// oneLife opens an engine, checks what is there, writes, and ends by a power cut or a clean close.
func oneLife(t *testing.T, w *world, hs []*history, rng *rand.Rand, first bool, count *tally) *world {
	if rng.IntN(8) == 0 {
		count.fault("home maps lost", 1)
		w.store = homemap.NewMem() // the home maps are gone; the bucket and the journal have it all
	}
	// Some lives write, and may end, while the read cache loads. Without locators, only the next life reads their data.
	var load heldLoad
	loadsUntil := 0 // operations
	if !first && rng.IntN(3) == 0 {
		count.fault("writes while the read cache loads", 1)
		loadsUntil = 1 + rng.IntN(400)
		load.hold(indexFiles[rng.IntN(len(indexFiles))])
		defer time.AfterFunc(500*time.Millisecond, load.release).Stop() // uploads may wait for it
	}
	e := w.openWithReadCache(t, rng, count, load.hook)
	count.fault("KiB replayed from spill files", int(e.journal.SpillBytes()>>10))
	vs := make([]*Volume, len(hs))
	for i, h := range hs {
		h.cfg.Bucket = gateBucket{w.bucket, w}
		var err error
		if first {
			vs[i], err = e.Create(t.Context(), h.cfg)
		} else {
			vs[i], err = e.Volume(t.Context(), h.cfg)
		}
		if err != nil {
			t.Fatal(err)
		}
		for vs[i].Status().State == StateOpening {
			time.Sleep(time.Millisecond)
		}
		if err := vs[i].serving(); err != nil {
			t.Fatal(err)
		}
		if h.unread = loadsUntil > 0 && !vs[i].tier.Searchable(); !h.unread && !vs[i].tier.Readable() {
			count.fault("volumes read through the locators", 1)
		}
		h.check(t, vs[i], Local)
		h.unread = false
	}
	if t.Failed() {
		return w
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var next *world
	var mu sync.Mutex
	clean := rng.IntN(4) == 0
	ops, at := 0, 1+rng.IntN(400)
	crashRng := rand.New(rand.NewPCG(rng.Uint64(), 2))
	var wg sync.WaitGroup
	crowd, counts := func() {}, true
	if w.spills {
		open := e.Volume
		if first {
			open = e.Create
		}
		neighbour, err := open(ctx, w.config("neighbour", 100))
		succeed(t, err)
		crowd, counts = crowdOut(ctx, t, settled(t, neighbour), vs, rand.New(rand.NewPCG(rng.Uint64(), 4))), false
		at = 1 + rng.IntN(1+at)
	}
	if !clean {
		w.setFault(func(op string) error {
			mu.Lock()
			defer mu.Unlock()
			if counts = counts || op == "rename"; !counts { // from the first change of the spill files
				return nil
			}
			if ops++; ops == at {
				next = w.crash(crashRng)
				cancel()
			}
			if ops == min(at, loadsUntil) {
				load.release()
			}
			return nil
		})
	}
	wg.Go(crowd)
	if loadsUntil == 0 && at%4 != 0 {
		wg.Go(func() { _ = e.tier.SaveLocators(ctx) }) // fails after a power cut
	}
	for i, h := range hs {
		for range 1 + rng.IntN(3) {
			seed := rng.Uint64()
			rng, reads := rand.New(rand.NewPCG(seed, 3)), rand.New(rand.NewPCG(seed, 5))
			wg.Add(1)
			go func() {
				defer wg.Done()
				for range 60 {
					if err := h.write(ctx, vs[i], rng); err != nil {
						return
					}
					if w.spills {
						time.Sleep(2 * time.Millisecond) // to have records in many segments
					}
					var err error
					switch rng.IntN(20) {
					case 0:
						err = vs[i].Flush(ctx)
					case 1:
						err = vs[i].Wait(ctx, Object)
					}
					if err != nil && err != ErrLostWrites {
						return
					}
					h.mu.Lock()
					h.claimed = max(h.claimed, vs[i].object.get().LSN)
					h.mu.Unlock()
					if loadsUntil == 0 && h.readOnce(ctx, t, vs[i], reads) != nil {
						return
					}
				}
			}()
		}
	}
	wg.Wait()
	count.collected(e)
	if clean {
		load.release()
		for i, h := range hs {
			h.check(t, vs[i], Memory)
		}
		if err := e.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		count.fault("power cut after a clean stop", 1)
		return &world{disk: w.disk.CrashClone(rng, vfs.CrashOptions{}), store: w.store.CrashClone(), bucket: w.bucket}
	}
	mu.Lock()
	if next == nil {
		next = w.crash(crashRng)
	}
	mu.Unlock()
	load.release()
	_ = e.Close(t.Context()) // its device is gone
	count.fault("power cut", 1)
	return next
}

// restoreAll restores every volume from the bucket into a new, empty node.
func restoreAll(t *testing.T, w *world, hs []*history) {
	fresh := newWorld()
	fresh.bucket, fresh.collects = w.bucket, w.collects
	e := fresh.open(t)
	defer e.Close(t.Context())
	for _, h := range hs {
		cfg := VolumeConfig{ID: h.cfg.ID, Policy: DefaultPolicy, Bucket: gateBucket{w.bucket, fresh}}
		v, report, err := e.Restore(t.Context(), cfg)
		if err != nil {
			if len(h.writes) == 0 || h.claimed == 0 {
				continue // it never reached the bucket
			}
			t.Fatal(err)
		}
		if report.LSN < h.claimed {
			h.count.violated(t, aboveLevel, "volume %s: LSN %d was reported at object, the bucket holds %d", h.cfg.Name, h.claimed, report.LSN)
		}
		if report.Name != h.cfg.Name || report.SizeBytes != h.sizeAt(report.LSN) || report.BlockSize != h.cfg.BlockSize {
			t.Errorf("restored %+v, want %+v", report, h.cfg)
		}
		h.count.fault("restored from the bucket alone", 1)
		h.check(t, v, Object)
	}
}
