package journal

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/vfs"
)

var volumeA, volumeB, volumeC = uuid.UUID{'a'}, uuid.UUID{'b'}, uuid.UUID{'c'}

// spillRig writes records of several volumes and remembers them.
type spillRig struct {
	t    *testing.T
	mem  *vfs.Mem
	j    *Journal
	sink *recorder
	all  []replayed
	from map[uuid.UUID]uint64

	mu   sync.Mutex
	hook func(op vfs.Op, name string) error
}

func newSpillRig(t *testing.T) *spillRig {
	r := &spillRig{t: t, mem: vfs.NewMem(), sink: newRecorder(0), from: map[uuid.UUID]uint64{}}
	r.j = mustOpen(t, testOptions(vfs.Faulty(r.mem, func(op vfs.Op, name string, _ int64, _ int) error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.hook == nil {
			return nil
		}
		return r.hook(op, name)
	}), r.sink), nil)
	r.j.creating.Wait()
	t.Cleanup(func() { r.j.Close() })
	return r
}

func (r *spillRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *spillRig) setHook(hook func(vfs.Op, string) error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.hook = hook
}

func (r *spillRig) write(volume uuid.UUID, kind Kind, size int) replayed {
	e := newEntry(kind, uint64(len(r.all)+1), size)
	e.Volume = volume
	r.must(put(r.j, r.sink, e))
	r.sink.wait()
	e.TakeDigest()
	x := replayed{rec: e.Record, loc: e.Loc}
	if kind == KindNote {
		x.note = bytes.Join(e.Payload, nil)
	}
	r.all = append(r.all, x)
	return x
}

// seal ends the active segment and returns its generation.
func (r *spillRig) seal() uint64 {
	segments := r.j.Segments()
	r.must(r.j.Seal(r.t.Context()))
	return segments[len(segments)-1].Generation
}

func (r *spillRig) retain(through uint64) error {
	return r.j.Retain(r.t.Context(), through, Retention{From: r.from})
}

func (r *spillRig) image() *vfs.Mem {
	return r.mem.CrashClone(rand.New(rand.NewPCG(uint64(len(r.all)), 1)), vfs.CrashOptions{})
}

// checkImage opens a disk. Each volume must have an unchanged suffix of written, which includes
// the records after the generation through and those that r.from names.
func (r *spillRig) checkImage(image *vfs.Mem, written []replayed, through uint64) []replayed {
	r.t.Helper()
	var got []replayed
	j := mustOpen(r.t, testOptions(image, newRecorder(0)), collect(&got))
	defer j.Close()
	rest, begun := got, map[uuid.UUID]bool{}
	for _, w := range written {
		switch {
		case len(rest) > 0 && rest[0].rec.LSN == w.rec.LSN:
			if g := rest[0]; g.loc != w.loc || g.rec.Time != w.rec.Time || g.rec.Digest != w.rec.Digest || g.rec.Volume != w.rec.Volume {
				r.t.Fatalf("replayed %+v, written %+v", g, w)
			}
			r.must(checkPayload(j, rest[0]))
			rest, begun[w.rec.Volume] = rest[1:], true
		case begun[w.rec.Volume] || w.loc.Segment > through || retains(r.from, w.rec.Volume, w.loc.Segment):
			r.t.Fatalf("LSN %d of generation %d is not replayed", w.rec.LSN, w.loc.Segment)
		}
	}
	if len(rest) > 0 {
		r.t.Fatalf("LSN %d is replayed twice or out of order", rest[0].rec.LSN)
	}
	return got
}

func (r *spillRig) spillNames() (names []string) {
	infos, err := r.mem.ReadDir(testDir)
	r.must(err)
	for _, info := range infos {
		if strings.HasPrefix(info.Name, spillPrefix) {
			names = append(names, testDir+"/"+info.Name)
		}
	}
	return names
}

// Files are made, merged, compacted and deleted. The power fails before each disk operation.
func TestRetainSurvivesPowerCutAtEveryStep(t *testing.T) {
	r, rng := newSpillRig(t), rand.New(rand.NewPCG(1, 1))
	r.from[volumeA], r.from[volumeB] = 1, 1
	for round := range uint64(12) {
		r.write(volumeA, []Kind{KindFence, KindZero}[round%2], 0)
		if round%3 == 0 {
			r.write(volumeA, KindNote, 100)
		}
		r.write(volumeC, KindData, 8192)
		if round < 7 {
			r.write(volumeB, KindData, 5000)
			r.write(volumeB, KindSame, 512)
		}
		through := r.seal()
		switch round {
		case 5:
			r.from[volumeB] = 4
		case 8:
			delete(r.from, volumeB)
		case 11:
			delete(r.from, volumeA)
		}
		var images []*vfs.Mem
		r.setHook(func(op vfs.Op, _ string) error {
			if op != vfs.OpRead && op != vfs.OpClose {
				images = append(images, r.mem.CrashClone(rng, vfs.CrashOptions{}))
			}
			return nil
		})
		r.must(r.retain(through))
		r.setHook(nil)
		for _, image := range images {
			r.checkImage(image, r.all, through)
		}
		for _, g := range r.checkImage(r.image(), r.all, through) {
			if !retains(r.from, g.rec.Volume, g.loc.Segment) {
				t.Fatalf("round %d: LSN %d was released and is replayed", round, g.rec.LSN)
			}
			r.must(checkPayload(r.j, g))
		}
	}
	if names := r.spillNames(); len(names) > 0 || r.j.SpillBytes() != 0 {
		t.Errorf("left over: %v", names)
	}
}

// After a failure the volume catches up. Whichever manifest is durable, replay must have no gap.
func TestRetainFailsAtEveryStep(t *testing.T) {
	for at := 1; ; at++ {
		r, ops := newSpillRig(t), 0
		r.from[volumeA] = 1
		x := r.write(volumeA, KindData, 4096)
		through := r.seal()
		r.setHook(func(vfs.Op, string) error {
			if ops++; ops == at {
				return syscall.EIO
			}
			return nil
		})
		err := r.retain(through)
		r.setHook(nil)
		if ops < at {
			r.must(err)
			return
		}
		if kept := r.j.Segments()[0].Generation == through; kept != (err != nil) {
			t.Fatalf("step %d: %v, and the segment is kept: %v", at, err, kept)
		}
		r.must(checkPayload(r.j, x))
		r.checkImage(r.image(), r.all, through)

		r.write(volumeA, KindData, 4096)
		delete(r.from, volumeA)
		through = r.seal()
		r.must(r.retain(through))
		r.write(volumeA, KindData, 4096)
		r.must(r.mem.SyncDir(testDir))
		r.checkImage(r.image(), r.all, through)
	}
}

func TestReleasedRecordsAreNotRetainedAgain(t *testing.T) {
	r := newSpillRig(t)
	r.from[volumeA], r.from[volumeB] = 1, 1
	r.write(volumeA, KindData, 512)
	r.write(volumeB, KindData, 8192)
	r.write(volumeB, KindData, 8192) // so that the file is not compacted
	r.must(r.retain(r.seal()))
	r.write(volumeA, KindData, 512)
	delete(r.from, volumeA)
	r.must(r.retain(r.seal()))
	r.write(volumeA, KindData, 512)
	r.from[volumeA] = 1
	r.must(r.retain(r.seal()))
	r.from[volumeA] = 3
	r.checkImage(r.image(), r.all, 3)
}

func TestPinOutlivesSpillFile(t *testing.T) {
	r := newSpillRig(t)
	r.from[volumeA] = 1
	x := r.write(volumeA, KindData, 8192)
	if !r.j.Pin(1) {
		t.Fatal("no pin on a live segment")
	}
	r.must(r.retain(r.seal()))
	r.j.Unpin(1)
	if !r.j.Pin(1) {
		t.Fatal("no pin on a spilled segment")
	}
	clear(r.from)
	r.must(r.retain(1))

	want, got := make([]byte, 8192), make([]byte, 7000)
	fill(x.rec.Offset, want)
	var g Gatherer
	filled := int64(0)
	g.Filled = func(_, n int64) { filled += n }
	r.must(g.Read(r.j, []Piece{{Loc: x.loc, Off: 512, Into: [][]byte{got[:100], got[100:]}}}))
	if !bytes.Equal(got, want[512:][:7000]) || filled != 7000 {
		t.Errorf("wrong data, or %d bytes reported", filled)
	}
	if err := r.j.ReadAt(x.loc, 4096, want); !errors.Is(err, ErrInvalid) {
		t.Errorf("read beyond the payload: %v", err)
	}
	r.j.Unpin(1)
	if err := checkPayload(r.j, x); !errors.Is(err, ErrReleased) || r.j.Pin(1) || len(r.j.spill.retired) > 0 {
		t.Errorf("after the last pin: %v", err)
	}
}

// One volume has a backlog and trickles a record into every segment.
func TestRetainCopiesLittle(t *testing.T) {
	const rounds = 200
	r := newSpillRig(t)
	r.from[volumeA] = 1
	written, seen := int64(0), map[uint64]bool{}
	for round := range rounds {
		if round < 10 {
			r.write(volumeA, KindData, 8192)
		}
		r.write(volumeA, KindZero, 0)
		r.write(volumeC, KindData, 8192)
		r.must(r.retain(r.seal()))
		for _, f := range r.j.spill.files {
			if !seen[f.Number] {
				written, seen[f.Number] = written+f.size(), true
			}
		}
	}
	size := r.j.SpillBytes()
	if most := size + rounds*r.j.opts.SegmentBytes/16; written > most {
		t.Errorf("%d bytes were written for %d, want at most %d", written, size, most)
	}
	if files := len(r.spillNames()); files > 15 {
		t.Errorf("%d spill files", files)
	}
	r.setHook(func(_ vfs.Op, name string) error {
		if strings.Contains(name, manifestName) {
			t.Errorf("%s is used for a segment without retained records", name)
		}
		return nil
	})
	r.write(volumeC, KindData, 8192)
	r.must(r.retain(r.seal()))
	r.setHook(nil)
}

func TestRetainKeepsDamageVisible(t *testing.T) {
	r := newSpillRig(t)
	r.from[volumeA] = 1
	x, y := r.write(volumeA, KindData, 8192), r.write(volumeA, KindData, 8192)
	r.must(r.mem.Corrupt(r.j.slotPath(0), int64(x.loc.Block)*BlockSize+9, []byte{1}))
	r.must(r.retain(r.seal()))
	if err := checkPayload(r.j, x); !errors.Is(err, ErrCorrupt) {
		t.Errorf("read of the damaged block: %v", err)
	}
	r.must(r.j.ReadAt(x.loc, BlockSize, make([]byte, BlockSize)))
	r.must(checkPayload(r.j, y))
}

func TestOpenRefusesDamagedSpill(t *testing.T) {
	r := newSpillRig(t)
	r.from[volumeA] = 1
	r.write(volumeA, KindNote, 100)
	r.must(r.retain(r.seal()))
	file, list := r.spillNames()[0], r.j.manifestPath()
	for name, damage := range map[string]func(*vfs.Mem) error{
		"file deleted":     func(m *vfs.Mem) error { return m.Remove(file) },
		"file truncated":   func(m *vfs.Mem) error { return vfs.WriteFile(m, file, nil, 0o600) },
		"note":             func(m *vfs.Mem) error { return m.Corrupt(file, 5, []byte{1}) },
		"index":            func(m *vfs.Mem) error { return m.Corrupt(file, BlockSize+24, []byte{1}) },
		"manifest deleted": func(m *vfs.Mem) error { return m.Remove(list) },
		"manifest":         func(m *vfs.Mem) error { return m.Corrupt(list, 40, []byte{1}) },
		"segments deleted": func(m *vfs.Mem) (err error) {
			for _, s := range r.j.slots {
				err = errors.Join(err, m.Remove(s.path))
			}
			return err
		},
	} {
		image := r.image()
		r.must(damage(image))
		before, _ := image.ReadDir(testDir)
		_, err := Open(testOptions(image, newRecorder(0)), collect(new([]replayed)))
		if after, _ := image.ReadDir(testDir); !errors.Is(err, ErrCorrupt) || !slices.Equal(before, after) {
			t.Errorf("%s: %v; files before %v, after %v", name, err, before, after)
		}
	}
}

func TestRetainOnFullDisk(t *testing.T) {
	r := newSpillRig(t)
	r.from[volumeA], r.from[volumeB] = 1, 1
	r.write(volumeA, KindData, 512)
	r.write(volumeB, KindData, 8192)
	r.must(r.retain(r.seal()))
	free, _ := r.mem.Free(testDir)
	r.j.opts.SpillKeepFree = free
	r.write(volumeB, KindData, 8192)
	through := r.seal()
	if err := r.retain(through); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("without room: %v", err)
	}
	delete(r.from, volumeB) // releasing must not depend on the compaction that is due now
	r.must(r.retain(through))
	if got := r.checkImage(r.image(), r.all, through); len(got) != 1 {
		t.Errorf("%d records are replayed", len(got))
	}
}
