package cache

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/blocktrace"
	"github.com/isergate/isergate/internal/testtier"
)

// The tests in this file replay real guests. With -v, they print the figures of the manual.

func withGuests(t *testing.T, f func(*testing.T, *guestSite)) {
	testtier.SlowUnderRace(t)
	synctest.Test(t, func(t *testing.T) { f(t, newGuestSite(t)) })
}

// cold plays a trace on a new node that finds no working set.
func (s *guestSite) cold(id uuid.UUID, cacheBytes int64, trace blocktrace.Trace) played {
	n := s.node(cacheBytes)
	defer n.stop()
	n.bucket.hidesLists.Store(true)
	return n.play(n.restore(id), trace)
}

// want logs a result, and checks its waits and the MiB that it has fetched.
func (p played) want(t *testing.T, what string, waits int, fetched int64) {
	t.Helper()
	if t.Logf("%s: %v", what, p); p.Waits > waits || p.fetched > fetched<<20 {
		t.Errorf("%s: want at most %d waits and %d MiB", what, waits, fetched)
	}
}

func TestGuestReadsSmallFiles(t *testing.T) {
	withGuests(t, func(t *testing.T, s *guestSite) {
		tar := recorded(t, "ext4-tar")
		s.cold(s.disk(tar, 0), 0, tar).want(t, "tar", 220, 200)
	})
}

func TestGuestReadsLargeFiles(t *testing.T) {
	withGuests(t, func(t *testing.T, s *guestSite) {
		files := recorded(t, "ext4-photos")
		neighbours := slices.Clone(files)
		for i := range neighbours {
			neighbours[i].Length = 12 << 20
		}
		s.cold(s.disk(neighbours, 0), 0, files).want(t, "files of 2 MiB", 36, 48)
	})
}

func TestGuestRunsPostgreSQL(t *testing.T) {
	testtier.System.Only(t)
	withGuests(t, func(t *testing.T, s *guestSite) {
		pgbench, scan, recovery := recorded(t, "postgresql-pgbench"), recorded(t, "postgresql-scan"), recorded(t, "postgresql-recovery")
		all := slices.Concat(pgbench, scan, recovery)
		id, size := s.disk(all, 0), int64(len(all.Regions(guestRegion)))*guestRegion
		s.cold(id, 0, pgbench).want(t, "pgbench", 800, size>>20)
		s.cold(id, size/10, pgbench).want(t, "pgbench with a cache of a tenth", 2841, 290)
		s.cold(id, 0, recovery).want(t, "crash recovery", 284, size>>20)
		p := s.cold(id, 0, scan)
		if p.want(t, "scan", 115, 460); p.Elapsed > 5300*time.Millisecond {
			t.Error("the scan is too slow")
		}
	})
}

func TestGuestOnAnAgedDisk(t *testing.T) {
	testtier.System.Only(t)
	withGuests(t, func(t *testing.T, s *guestSite) {
		boot, tar := recorded(t, "debian-boot"), recorded(t, "ext4-tar")
		s.cold(s.disk(tar, 0.05), 0, tar).want(t, "tar", 220, 320)
		id, n := s.disk(boot, 0.05), s.node(0)
		n.play(n.restore(id), boot).want(t, "first boot", 220, 400)
		time.Sleep(30 * time.Second)
		n.stop()
		n = s.node(0)
		n.play(n.restore(id), boot).want(t, "boot during a rebuild", 30, 200)
	})
}

func TestGuestBoots(t *testing.T) {
	withGuests(t, func(t *testing.T, s *guestSite) {
		boot := recorded(t, "debian-boot")
		id, n := s.disk(boot, 0), s.node(0)
		v := n.restore(id)
		n.play(v, boot).want(t, "first boot", 220, 280)
		time.Sleep(30 * time.Second)
		revision := v.WorkingSetRevision()
		n.stop()

		n = s.node(0)
		n.warm(n.follow(id), revision)
		n.play(n.restore(id), boot).want(t, "boot after a promotion", 0, 16)
		n.stop()

		n = s.node(0)
		n.play(n.restore(id), boot).want(t, "boot during a rebuild", 30, 110)
	})
}

func (n *guestNode) follow(id uuid.UUID) *Follower {
	f, err := n.Follow(VolumeConfig{ID: id, Bucket: n.limited})
	succeed(n.t, err)
	succeed(n.t, f.CatchUp(n.t.Context()))
	return f
}

func (n *guestNode) warm(f *Follower, revision uint64) {
	for more := true; more; {
		var err error
		more, err = f.WarmWorkingSet(n.t.Context(), revision)
		succeed(n.t, err)
	}
}

func (n *guestNode) clone(template *Volume) *Volume {
	if len(template.Snapshots()) == 0 {
		_, err := template.CreateSnapshot(n.t.Context(), "base", SnapshotOptions{})
		succeed(n.t, err)
	}
	v, err := template.Clone(n.t.Context(), "base", VolumeConfig{ID: uuid.New(), Name: "clone"})
	succeed(n.t, err)
	return v
}

func TestGuestBootsFromAClone(t *testing.T) {
	testtier.System.Only(t)
	withGuests(t, func(t *testing.T, s *guestSite) {
		boot := recorded(t, "debian-boot")
		id, n := s.disk(boot, 0), s.node(0)
		n.play(n.clone(n.restore(id)), boot).want(t, "first clone", 220, 280)
		time.Sleep(30 * time.Second)
		for _, pause := range []time.Duration{0, time.Second} {
			n.stop()
			n = s.node(0)
			v := n.clone(n.restore(id))
			time.Sleep(pause)
			n.play(v, boot).want(t, "clone on a cold node, after "+pause.String(), 30, 110)
		}
	})
}

func TestGuestBootsAfterScans(t *testing.T) {
	testtier.System.Only(t)
	withGuests(t, func(t *testing.T, s *guestSite) {
		boot := recorded(t, "debian-boot")
		id := s.disk(boot, 0)
		for _, c := range []struct {
			name  string
			scan  blocktrace.Trace
			cache int64
		}{
			{"three sequential scans", blocktrace.Sequential(0, 512<<20, 1<<20), 256 << 20},
			{"three runs of tar", recorded(t, "ext4-tar"), 192 << 20},
			{"three runs of tar, with half of the cache too small for it", recorded(t, "ext4-tar"), 128 << 20},
		} {
			n := s.node(c.cache)
			n.bucket.hidesLists.Store(true)
			v, neighbour := n.restore(id), n.restore(s.disk(c.scan, 0))
			n.play(v, boot)
			for range 3 {
				time.Sleep(10 * time.Minute)
				n.play(neighbour, c.scan)
			}
			n.play(v, boot).want(t, "boot after "+c.name, 30, 64)
			n.stop()
		}
	})
}
