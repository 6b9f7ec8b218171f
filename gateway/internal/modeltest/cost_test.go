package modeltest

import (
	"fmt"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/internal/testtier"
)

// smallBlocks makes maps with many extents cheap to build.
func smallBlocks(w *world) { w.blockSize = 512 }

// fragmented creates a volume with an extent in every 8 KiB, and lets it settle.
func (s *site) fragmented(name string, size int64) *disk {
	d := s.createDisk(name, size)
	s.must("policy", d.served().SetPolicy(cache.Policy{Ack: cache.Memory, Flush: cache.Local, OnUnmet: cache.DefaultPolicy.OnUnmet}, 0, false))
	s.fragment(d, int(8<<10/s.blockSize))
	_, err := d.served().Collect(s.ctx, cache.CollectOptions{})
	s.must("collect", err)
	s.pass(time.Hour)
	return d
}

// write4K writes 4 KiB at a random place, and returns its first block.
func (s *site) write4K(d *disk) int {
	n := int(4096 / s.blockSize)
	first := s.rng.IntN(d.blocks()/n) * n
	s.writeBlocks(d, first, n)
	return first
}

// rotate does what a schedule does in period i.
func (s *site) rotate(d *disk, i, keep int) {
	s.takeSnapshot(d, fmt.Sprint("s", i), "hourly")
	if i >= keep {
		s.expire(d, fmt.Sprint("s", i-keep))
	}
}

func TestSnapshotsCostWhatChanged(t *testing.T) {
	testtier.System.Only(t)
	simulate(t, smallBlocks, func(s *site) {
		const snapshots, limit = 50, 10 << 20
		d := s.fragmented("v", 1<<30)
		before, _ := d.bucket.size()
		d.bucket.take()
		var changed [snapshots]int
		for i := range changed {
			changed[i] = s.write4K(d)
			s.takeSnapshot(d, fmt.Sprint("s", i), "")
			s.pass(time.Minute)
		}
		s.pass(time.Hour)
		used := d.bucket.take()
		s.t.Logf("%d snapshots of %d extents: %d KiB uploaded, at most %d KiB more stored", snapshots, 1<<30/(8<<10), used.uploaded>>10, (used.peak-before)>>10)
		if used.uploaded > limit || used.peak-before > limit {
			s.t.Errorf("want at most %d KiB", limit>>10)
		}
		for _, name := range []string{"s24", "s25"} { // they differ in these blocks
			s.checkSnapshot(s.nodes[1].Engine, d.bucket, d, name, changed[25], 8)
		}
	})
}

func TestIdleScheduleCostsLittle(t *testing.T) {
	testtier.System.Only(t)
	simulate(t, smallBlocks, func(s *site) {
		const keep, hours, limit = 480, 24, 20
		d := s.fragmented("v", 64<<20)
		d.bucket.take()
		for i := range keep {
			s.rotate(d, i, keep)
			s.pass(time.Minute)
		}
		s.pass(day) // collection reads each manifest once
		// Even the most compact encoding needs a few bytes for the location of each extent.
		wholeMap := int64(3 * len(d.changes))
		d.bucket.take()
		var requests, parts, worst, scrubs int64
		for i := keep; i < keep+hours; i++ {
			scrubbed := d.served().Scrubbed()
			s.rotate(d, i, keep)
			s.pass(time.Hour)
			used := d.bucket.take()
			if requests, parts = requests+used.requests, parts+used.parts; d.served().Scrubbed().Equal(scrubbed) {
				worst = max(worst, used.requests)
			} else {
				scrubs++
			}
		}
		s.t.Logf("%.1f requests an hour with the scrub, at most %d in an hour without; %d bytes of map parts in a day", float64(requests)/hours, worst, parts)
		if requests > limit*hours || worst > limit || parts >= wholeMap || scrubs != 1 {
			s.t.Errorf("want at most %d requests an hour, less than %d bytes of parts, and one scrub instead of %d", limit, wholeMap, scrubs)
		}
		s.checkSnapshot(s.nodes[1].Engine, d.bucket, d, fmt.Sprint("s", hours), 0, 256)
	})
}

// Two volumes get the same number of writes, at random places, and the same schedule.
func TestCostFollowsChangeNotSize(t *testing.T) {
	testtier.System.Only(t)
	const size, days = 32 << 20, 2
	simulate(t, func(w *world) { smallBlocks(w); w.options.Scrub.ReadPeriod = 0 }, func(s *site) {
		const keep, writes, limit = 24, 4, 1.5
		disks := []*disk{s.fragmented("small", size), s.fragmented("large", 10*size)}
		for hour := range keep + 24*days {
			for _, d := range disks {
				if hour == keep { // the first snapshot stores a whole map
					d.bucket.take()
				}
				for range writes {
					s.write4K(d)
				}
				s.rotate(d, hour, keep)
			}
			s.pass(time.Hour)
		}
		small, large := disks[0].bucket.take(), disks[1].bucket.take()
		s.t.Logf("campaign: %d days at %d and %d MiB: %d and %d requests, %d and %d KiB of maps uploaded, %d and %d KiB downloaded",
			days, size>>20, 10*size>>20, small.requests, large.requests, small.maps>>10, large.maps>>10, small.downloaded>>10, large.downloaded>>10)
		if float64(large.requests) > limit*float64(small.requests) || float64(large.maps) > limit*float64(small.maps) {
			s.t.Errorf("ten times the size costs more than %v times the requests or map bytes", limit)
		}
		for _, d := range disks {
			last := int(d.changes[len(d.changes)-1].block)
			s.checkSnapshot(s.nodes[1].Engine, d.bucket, d, fmt.Sprint("s", keep+24*days-1), last, 1)
		}
	})
}

// The bucket holds the data and the window's writes, within the bound that docs/volumes/snapshots.md gives.
func TestHistoryCostFollowsWrites(t *testing.T) {
	testtier.System.Only(t)
	const size, keep, bursts = 6 << 20, 12 * time.Hour, 24 // in a window
	for _, written := range []int64{size / 4, 2 * size} {
		simulate(t, func(w *world) { w.options.MaxObjectBytes = 256 << 10 }, func(s *site) {
			d := s.createDisk("v", size)
			for first := 0; first < d.blocks(); first += 16 {
				s.writeBlocks(d, first, 16)
			}
			s.must("history", d.served().SetHistory(s.ctx, keep))
			for range 4 * bursts {
				for range written / bursts / 4096 {
					s.write4K(d)
				}
				s.pass(keep / bursts)
			}
			peak := d.bucket.take().peak
			s.t.Logf("%d KiB of data, %d KiB written in a window: at most %d KiB stored", size>>10, written>>10, peak>>10)
			if limit := size*5/2 + 2*written; peak > limit {
				s.t.Errorf("want at most %d KiB", limit>>10)
			}
		})
	}
}
