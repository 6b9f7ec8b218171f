package cache

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cache/internal/workingset"
	"github.com/isergate/isergate/internal/blocktrace"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const smallGuest = 24 << 20

var wholeSmallGuest = blocktrace.Sequential(0, smallGuest, 1<<20)

// randomLines reads a block from each of n lines in a range.
func randomLines(seed uint64, n int, from, to int64) (trace blocktrace.Trace) {
	for _, line := range rand.New(rand.NewPCG(seed, 1)).Perm(int((to - from) >> 16))[:n] {
		trace = append(trace, blocktrace.Read{Offset: from + int64(line)<<16, Length: 4096})
	}
	return trace
}

var smallBoot = slices.Concat(blocktrace.Trace{{Length: 512}}, randomLines(1, 80, 0, smallGuest/2))

// booted returns a small disk whose working set is in the bucket.
func (s *guestSite) booted(cacheBytes int64) (*guestNode, *Volume) {
	n := s.node(cacheBytes)
	v := n.restore(s.disk(wholeSmallGuest, 0))
	n.play(v, smallBoot)
	if time.Sleep(30 * time.Second); v.WorkingSetRevision() == 0 {
		s.t.Fatal("no working set is stored")
	}
	return n, v
}

func TestIdleVolumeStoresNoWorkingSet(t *testing.T) {
	withGuests(t, func(t *testing.T, s *guestSite) {
		n, v := s.booted(0)
		unread := n.create(smallBoot, 0)
		time.Sleep(time.Minute)
		before := n.bucket.listRequests.Load()
		time.Sleep(2 * time.Hour)
		if more := n.bucket.listRequests.Load() - before; more != 0 || unread.WorkingSetRevision() != 0 {
			t.Errorf("%d requests for the lists of idle volumes, and revision %d", more, unread.WorkingSetRevision())
		}
		probe := func() uint64 {
			for range 30 {
				n.play(v, smallBoot[:1])
				time.Sleep(3 * time.Minute)
			}
			return v.WorkingSetRevision()
		}
		if first := probe(); probe() != first {
			t.Error("probes of the partition table keep changing the list")
		}
	})
}

func TestScanIsDownloadedOncePerSite(t *testing.T) {
	withGuests(t, func(t *testing.T, s *guestSite) {
		const size = 96 << 20
		scan, n, standby := blocktrace.Sequential(0, size, 256<<10), s.node(0), s.node(0)
		v := n.restore(s.disk(scan, 0))
		f := standby.follow(v.ID())
		for night, limit := range []int64{0, workingset.ScanBytes, workingset.ScanBytes} { // its beginning becomes hot
			n.play(v, scan)
			time.Sleep(10 * time.Minute)
			if standby.warm(f, v.WorkingSetRevision()); n.fetched() > size+1<<20 || standby.fetched() > limit {
				t.Errorf("scan %d: the owner has fetched %d MiB, and the standby %d", night, n.fetched()>>20, standby.fetched()>>20)
			}
		}
	})
}

func TestFirstReadsLoadAnEvictedStart(t *testing.T) {
	withGuests(t, func(t *testing.T, s *guestSite) {
		n, v := s.booted(12 << 20)
		for day := range uint64(3) {
			time.Sleep(10 * time.Minute)
			n.play(v, randomLines(day, 150, smallGuest/2, smallGuest))
			v.tier.Drop()
			n.play(v, smallBoot).want(t, "boot", 5, 14)
		}
	})
}

func TestBadWorkingSetHarmsNothing(t *testing.T) {
	beyond := workingset.List{Starts: [][]uint32{nil, {1 << 29}}, Hot: workingset.RunsOf([]uint32{smallGuest >> 16})}
	for name, payload := range map[string][]byte{"empty": {}, "garbage": {1, 9, 9}, "beyond the end": beyond.Encode(), "missing": nil} {
		withGuests(t, func(t *testing.T, s *guestSite) {
			former, v := s.booted(0)
			bad, err := volumelog.WorkingSetStore{Bucket: s.bucket, Volume: v.ID(), Keys: v.home.Keys}.Store(t.Context(), payload)
			succeed(t, err)
			if payload == nil {
				lists, err := s.bucket.List(t.Context(), "working-sets/", "", 1)
				succeed(t, err)
				succeed(t, s.bucket.Delete(t.Context(), lists[0].Key))
			}
			former.stop()
			n := s.node(0)
			f := n.follow(v.ID())
			for range 100 {
				n.warm(f, bad)
				time.Sleep(10 * time.Second)
			}
			if requests := n.bucket.listRequests.Load(); requests > 15 || f.Status().WorkingSetLate {
				t.Errorf("%s: a standby makes %d requests for it: %+v", name, requests, f.Status())
			}
			v = n.restore(v.ID())
			n.play(v, smallBoot)
			if time.Sleep(30 * time.Second); v.WorkingSetRevision() <= bad {
				t.Errorf("%s: the list is not replaced", name)
			}
		})
	}
}

// An owner that cannot read the stored list must not replace it with the little that it has seen.
func TestWorkingSetSurvivesAnOutage(t *testing.T) {
	withGuests(t, func(t *testing.T, s *guestSite) {
		_, v := s.booted(0)
		n, other := s.node(0), randomLines(2, 40, smallGuest/2, smallGuest)
		n.bucket.failsLists.Store(true)
		n.play(n.restore(v.ID()), other)
		time.Sleep(5 * time.Minute)
		n.bucket.failsLists.Store(false)
		time.Sleep(15 * time.Minute)
		n = s.node(0)
		v = n.restore(v.ID())
		time.Sleep(time.Second)
		n.play(v, slices.Concat(smallBoot, other)).want(t, "reads of both former owners", 0, 0)
	})
}

func TestPrefetchThatDoesNotFitLoadsTheWorkingSet(t *testing.T) {
	withGuests(t, func(t *testing.T, s *guestSite) {
		n, v := s.booted(12 << 20)
		v.tier.Drop()
		succeed(t, v.StartPrefetch())
		if time.Sleep(time.Second); !strings.Contains(v.CacheStatus().Prefetch.Error, "only the working set") {
			t.Errorf("%+v", v.CacheStatus())
		}
		n.play(v, smallBoot).want(t, "boot", 0, 0)
	})
}

func TestClonesLearnTheStartsOfTheirFamily(t *testing.T) {
	withGuests(t, func(t *testing.T, s *guestSite) {
		_, booted := s.booted(0)
		n := s.node(12 << 20)
		template := n.restore(booted.ID())
		time.Sleep(time.Second)
		template.tier.Drop()
		v := n.clone(template)
		time.Sleep(time.Second)
		n.play(v, smallBoot).want(t, "clone of a disk that has booted", 0, 0)

		template = n.restore(s.disk(wholeSmallGuest, 0))
		first, second := n.clone(template), n.clone(template)
		n.play(first, smallBoot)
		time.Sleep(30 * time.Second)
		n.tier.Forget(t.Context(), template.Snapshots()[0].ID)
		n.play(second, smallBoot).want(t, "clone that was made before its sibling booted", 10, 14)
	})
}

func TestWrittenStartOutlastsItsSegment(t *testing.T) {
	withGuests(t, func(t *testing.T, s *guestSite) {
		n := s.node(32 << 20)
		v := n.create(smallBoot, 0)
		n.play(v, smallBoot)
		time.Sleep(30 * time.Second)
		n.create(blocktrace.Sequential(0, 96<<20, 1<<20), 0)
		n.play(v, smallBoot).want(t, "boot after a neighbour's import", 0, 0)
	})
}

func TestChangingWorkingSetIsWarmedWithinTheAllowance(t *testing.T) {
	testtier.System.Only(t)
	withGuests(t, func(t *testing.T, s *guestSite) {
		const size, part = 640 << 20, 16 << 20
		n, standby := s.node(64<<20), s.node(0)
		v := n.restore(s.disk(blocktrace.Sequential(0, size, part), 0))
		f, revisions := standby.follow(v.ID()), map[uint64]bool{}
		for off := int64(size - part); off > 0; off -= part {
			n.play(v, blocktrace.Sequential(off, off+part, 128<<10))
			time.Sleep(time.Minute)
			standby.warm(f, v.WorkingSetRevision())
			revisions[v.WorkingSetRevision()] = true
		}
		if got := standby.fetched() >> 20; got < 256 || got > 290 || len(revisions) > 18 {
			t.Errorf("the standby has fetched %d MiB for %d lists", got, len(revisions))
		}
	})
}

func TestWorkingSetThatDoesNotFitIsFetchedOnce(t *testing.T) {
	withGuests(t, func(t *testing.T, s *guestSite) {
		_, v := s.booted(0)
		n := s.node(3 << 20)
		f := n.follow(v.ID())
		var first int64
		for i := range 3 {
			succeed(t, f.CatchUp(t.Context()))
			n.tier.Memory.DropVolume(v.ID())
			if n.warm(f, v.WorkingSetRevision()); i == 0 {
				first = n.fetched()
			}
		}
		if first == 0 || n.fetched() != first {
			t.Errorf("one pass fetched %d bytes, and three %d", first, n.fetched())
		}
	})
}

func TestPrefetchedDataIsListed(t *testing.T) {
	withGuests(t, func(t *testing.T, s *guestSite) {
		v := s.node(0).restore(s.disk(wholeSmallGuest, 0))
		succeed(t, v.StartPrefetch())
		time.Sleep(30 * time.Second)
		n := s.node(0)
		v = n.restore(v.ID())
		time.Sleep(time.Second)
		n.play(v, wholeSmallGuest).want(t, "after a restore", 0, 0)
	})
}

func TestFormerOwnerStoresNoWorkingSet(t *testing.T) {
	withGuests(t, func(t *testing.T, s *guestSite) {
		former, v := s.booted(0)
		before := v.WorkingSetRevision()
		s.node(0).restore(v.ID())
		former.play(v, randomLines(2, 40, smallGuest/2, smallGuest))
		time.Sleep(10 * time.Minute)
		if _, now, err := (volumelog.WorkingSetStore{Bucket: s.bucket, Volume: v.ID(), Keys: v.home.Keys}).Load(t.Context()); err != nil || now != before {
			t.Errorf("revision %d has replaced %d: %v", now, before, err)
		}
	})
}

func TestNewOwnersLoadIsOneTimeWork(t *testing.T) {
	withGuests(t, func(t *testing.T, s *guestSite) {
		_, v := s.booted(0)
		n := s.node(0)
		n.restore(v.ID())
		time.Sleep(time.Second)
		if got := n.bucket.lastCharge.Load(); got != (meter.Charge{Job: meter.Warm, Once: true}) {
			t.Errorf("its GETs count as %+v", got)
		}
	})
}
