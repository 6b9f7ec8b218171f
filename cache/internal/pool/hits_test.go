package pool

import (
	"slices"
	"testing"

	"github.com/isergate/isergate/cache/extent"
)

func TestHits(t *testing.T) {
	ix := newIndex(options(nil, &fakeJournal{}))
	for n := range uint64(25) { // line 0 is in segments 1 and 2, line 1 in segments 2 and 3
		ix.Add(testVolume, write(n), 7)
	}
	wantHot := func(when string, want ...uint32) {
		t.Helper()
		if got, _, _ := ix.HotLines(testVolume, 0, nil, RegionLines); !slices.Equal(got, want) || ix.HotBytes(testVolume) != int64(len(want))<<16 || ix.AllHotBytes() != ix.HotBytes(testVolume) {
			t.Errorf("%s: hot lines %v of %d bytes, want %v", when, got, ix.HotBytes(testVolume), want)
		}
	}
	for _, x := range contents(ix) {
		for sector := x.Start; sector < x.End(); sector++ {
			ix.CountHit(testVolume, x.Part(sector, 1))
		}
	}
	wantHot("after a scan by sectors")
	ix.CountHit(testVolume, write(3))
	wantHot("after a second read", 0)
	if read, hot := ix.TakeHits(testVolume, write(2)); read != 1<<2 || !hot {
		t.Errorf("blocks %#x, hot %t", read, hot)
	}
	wantHot("after a move")

	ix.CountHit(testVolume, write(17))
	expire := func(generation uint64) { ix.Expire(generation, dropAll) }
	expire(1)
	expire(2)
	wantHot("while the line has data", 1)
	other := write(30)
	other.Start += 5 * lineSectors
	ix.Add(testVolume, other, 7) // keeps the volume in the index
	expire(3)
	ix.CountHit(testVolume, write(20)) // a read that began earlier
	if left := ix.volumes[testVolume].hits.lines; left != 0 {
		t.Errorf("hits outlive their segments: %v", left)
	}
	wantHot("after all expiries")
	ix.CountHit(testVolume, other)
	ix.CountHit(testVolume, other)
	ix.Drop(testVolume)
	wantHot("after a drop")
}

func TestHitsAreBounded(t *testing.T) {
	ix := newIndex(options(nil, &fakeJournal{}))
	ix.opt.MemoryBytes = 4 * 100 * memoryPerHit
	all := extent.Extent{Kind: extent.Data, Sectors: 200 * lineSectors, LSN: 1, Loc: extent.Location{Ref: 1}}
	ix.Add(testVolume, all, 7)
	scan := func(lines uint64) {
		for line := range lines {
			ix.CountHit(testVolume, all.Part(line*lineSectors, blockSectors))
		}
	}
	scan(10)
	if scan(200); ix.readLines.Load() != 100 {
		t.Errorf("%d lines are remembered", ix.readLines.Load())
	}
	if _, crowded := ix.TrimHits(); crowded || ix.readLines.Load() != 10 || !ix.IsHot(testVolume, 0) {
		t.Errorf("%d lines are left, want the 10 hot ones", ix.readLines.Load())
	}
	scan(60)
	scan(60)
	if id, crowded := ix.TrimHits(); !crowded || id != testVolume {
		t.Error("60 hot lines need not move")
	}
}

func TestRanks(t *testing.T) {
	ix := newIndex(options(nil, &fakeJournal{}))
	for n := range uint64(25) { // lines 0 and 1
		ix.Add(testVolume, write(n), 7)
	}
	want := func(when string, hotLines, warmLines int64) {
		t.Helper()
		if h, w := ix.AllHotBytes()>>16, ix.AllWarmBytes()>>16; h != hotLines || w != warmLines {
			t.Errorf("%s: %d hot lines, of which %d are warm", when, h, w)
		}
	}
	for line := range uint32(3) {
		ix.Mark(testVolume, line, false)
	}
	ix.Sweep(testVolume)
	want("on a replica", 2, 2)
	ix.Mark(testVolume, 1, false)
	ix.Sweep(testVolume)
	want("after a line has left the list", 1, 1)
	ix.Promote(testVolume)
	ix.Sweep(testVolume)
	want("on the new owner", 1, 0)
	ix.Demote(testVolume)
	want("on a former owner", 1, 1)
	ix.Drop(testVolume)
	want("without the volume", 0, 0)
}
