package journal

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	"github.com/isergate/isergate/cache/vfs"
)

func TestFailedReadIsDamageOnlyIfTheDiskKeepsFailing(t *testing.T) {
	readers := map[string]func(*Journal, Location, []byte) error{
		"ReadAt": func(j *Journal, loc Location, p []byte) error { return j.ReadAt(loc, 0, p) },
		"Gatherer": func(j *Journal, loc Location, p []byte) error {
			return new(Gatherer).Read(j, []Piece{{Loc: loc, Into: [][]byte{p}}})
		},
	}
	for _, c := range []struct {
		cause          error
		times          int
		fails, damaged bool
	}{
		{syscall.EIO, 1, false, false},
		{syscall.EIO, 100, true, true},
		{syscall.ENODATA, 100, true, true}, // a medium error under direct I/O
		{syscall.ENOMEM, 100, true, false},
		{syscall.EMFILE, 100, true, false},
	} {
		for name, read := range readers {
			var bad Location
			var reported []Location
			left, sink := 0, newRecorder(0)
			opts := testOptions(vfs.Faulty(vfs.NewMem(), func(op vfs.Op, _ string, off int64, n int) error {
				if at := int64(bad.Block) * BlockSize; op == vfs.OpRead && left > 0 && off <= at && at < off+int64(n) {
					left--
					return c.cause
				}
				return nil
			}), sink)
			opts.OnDamage = func(at Location, _ error) { reported = append(reported, at) }
			j, e := mustOpen(t, opts, nil), newEntry(KindData, 1, 2*BlockSize)
			if err := put(j, sink, e); err != nil {
				t.Fatal(err)
			}
			sink.wait()
			j.creating.Wait()
			bad, left = Location{e.Loc.Segment, e.Loc.Block + 1}, c.times
			got := make([]byte, 2*BlockSize)
			err := read(j, e.Loc, got)
			if _, intact := verify(got, j.byGen[e.Loc.Segment].sums[e.Loc.Block:]); (err != nil) != c.fails || err == nil && !intact {
				t.Errorf("%s, %v %d times: intact: %t, %v", name, c.cause, c.times, intact, err)
			}
			if errors.Is(err, ErrUnreadable) != c.damaged || (len(reported) == 1 && reported[0] == bad) != c.damaged {
				t.Errorf("%s, %v %d times: %v, and damage at %v", name, c.cause, c.times, err, reported)
			}
			j.Close()
		}
	}
}

func TestUnreadableBlockIsNeitherSpilledNorReleased(t *testing.T) {
	r := newSpillRig(t)
	r.from[volumeA] = 0
	var reported []Location
	r.j.opts.OnDamage = func(at Location, _ error) { reported = append(reported, at) }
	r.write(volumeA, KindData, BlockSize)
	record := r.write(volumeA, KindData, 2*BlockSize)
	through := r.seal()
	second := make([]byte, BlockSize)
	r.must(r.j.ReadAt(record.loc, BlockSize, second))
	breakIn := func(spill bool) {
		t.Helper()
		if n := r.mem.MakeUnreadable(func(name string, data []byte) bool {
			return strings.Contains(name, "spill") == spill && string(data) == string(second)
		}); n != 1 {
			t.Fatalf("%d blocks have the payload", n)
		}
	}
	breakIn(false)
	if err := r.retain(through); !errors.Is(err, ErrUnreadable) {
		t.Fatalf("Retain: %v", err)
	}
	r.mem.MakeReadable()
	r.must(r.retain(through))
	r.must(checkPayload(r.j, record))

	breakIn(true)
	if err := checkPayload(r.j, record); !errors.Is(err, ErrUnreadable) {
		t.Errorf("read from the spill file: %v", err)
	}
	if want := (Location{record.loc.Segment, record.loc.Block + 1}); len(reported) != 2 || reported[0] != want || reported[1] != want {
		t.Errorf("damage at %v, want twice at %v", reported, want)
	}
}
