package pool

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/vfs"
)

// The summary agrees with a walk through all files, whatever adds, empties and deletes them.
func TestSummaryAgainstAWalk(t *testing.T) {
	rng, ix := rand.New(rand.NewPCG(3, 3)), Open(options(vfs.NewMem(), &fakeJournal{}))
	defer ix.Close()
	for n := range uint64(600) {
		x := write(n)
		x.Start = rng.Uint64N(1500)
		if ix.Add(testVolume, x, 7); n%10 != 9 {
			continue
		}
		handOver(t, ix, x.Loc.Ref, 10)
		if all := allSegments(ix); len(all) > 12 {
			victim := all[rng.IntN(len(all))].ID
			succeed(t, ix.Compact(victim))
			ix.DeleteFile(victim)
		}
		var bytes int64
		all, garbage, sum := allSegments(ix), math.Inf(-1), ix.Summary()
		for _, s := range all {
			bytes, garbage = bytes+s.Bytes, max(garbage, s.Garbage)
		}
		byID := func(a, b Segment) int { return byAge(a.ID, b.ID) }
		if !slices.IsSortedFunc(all, byID) || sum.Oldest != all[0] || sum.Emptiest.Garbage != garbage {
			t.Fatalf("write %d: %+v of %+v", n, sum, all)
		}
		if sum.Bytes != bytes || ix.FileBytes() != bytes {
			t.Fatalf("write %d: %d and %d bytes, want %d", n, sum.Bytes, ix.FileBytes(), bytes)
		}
	}
	var cursor Cursor
	all := allSegments(ix)
	first, second := slices.Collect(ix.Search(&cursor, 5)), slices.Collect(ix.Search(&cursor, 99))
	if !slices.Equal(first, all[:5]) || !slices.Equal(second, slices.Concat(all[5:], all[:5])) {
		t.Errorf("two searches of %v found %v and %v", all, first, second)
	}
}

// Each change in the log is one hold of the lock.
func TestLargeRemovalsGoInSteps(t *testing.T) {
	for _, extents := range []uint64{20, 200} {
		ix := newIndex(options(nil, &fakeJournal{}))
		for n := range extents {
			x := write(n % 10)
			x.Start, x.LSN = n*n*lockedSectors-min(n, 1)*4, 1+n%2 // most straddle two steps, and leave regions empty
			ix.Add(testVolume, x, 7)
		}
		added := ix.pending
		ix.pending = nil
		ix.Remove(testVolume, extent.Extent{Sectors: extent.MaxSectors, LSN: 1})
		if left := contents(ix); len(left) != int(extents/2) || slices.ContainsFunc(left, func(x extent.Extent) bool { return x.LSN != 2 }) {
			t.Errorf("%d of %d extents are left, want the newer half", len(left), extents)
		}
		if len(ix.pending) < int(extents/2)*4 {
			t.Errorf("%d extents were removed by %d bytes of changes", extents/2, len(ix.pending))
		}
		replayed := newIndex(options(nil, &fakeJournal{}))
		if !replayed.replay(slices.Concat(added, ix.pending)) || !slices.Equal(contents(replayed), contents(ix)) {
			t.Error("the log gives another index")
		}
		if ix.Drop(testVolume); len(ix.volumes) > 0 {
			t.Errorf("a drop has left %v", contents(ix))
		}
	}
}

func TestHandlesFollowTheLimitOfOpenFiles(t *testing.T) {
	// The systemd unit's limit covers the files and seals of nearly 8 TiB.
	for limit, want := range map[uint64]int{100: 16, 1024: 64, 4096: 256, 524288: 260096, math.MaxUint64: 522240} {
		if got := handlesWithin(limit); got != want {
			t.Errorf("%d handles within %d, want %d", got, limit, want)
		}
	}
}
