package pool

import "testing"

// A repeated upload or the replay of the log can add a part of an extent again.
func TestJoinedExtentsCountOnce(t *testing.T) {
	whole := write(0)
	for first := range whole.Sectors {
		for n := uint64(1); first+n <= whole.Sectors; n++ {
			ix := newIndex(options(nil, &fakeJournal{}))
			if !ix.Add(testVolume, whole, 7) || !ix.Add(testVolume, whole.Part(whole.Start+first, n), 7) {
				t.Fatal("the index refused an extent")
			}
			if s := ix.segments[whole.Loc.Ref]; s.extents != 1 || s.blocks != blockCount(whole) {
				t.Fatalf("%d sectors from %d: %d extents in %d blocks, want 1 in %d", n, first, s.extents, s.blocks, blockCount(whole))
			}
		}
	}
}
