package cache

import (
	"math"
	"runtime/debug"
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
	defer debug.SetGCPercent(debug.SetGCPercent(100)) // the buckets and disks are in memory, and take gigabytes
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
		if share := float64(n.bucket.downloaded.Load()) / float64(n.fetched()); share < 0.5 || share > 0.6 {
			t.Errorf("the data is compressed to %.2f, but the published figures assume half", share)
		}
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
			{"three runs of tar, which does not fit", recorded(t, "ext4-tar"), 128 << 20},
		} {
			n := s.node(c.cache)
			n.bucket.hidesLists.Store(true)
			v, neighbour := n.restore(id), n.restore(s.disk(c.scan, 0))
			n.play(v, boot)
			for range 3 {
				time.Sleep(10 * time.Minute)
				n.play(neighbour, c.scan)
			}
			n.play(v, boot).want(t, "boot after "+c.name, 30, 80)
			n.stop()
		}
	})
}

// A full cache allows no overdraft, so the boot must earn most of its guesses.
func TestGuestBootsInAFullCache(t *testing.T) {
	testtier.System.Only(t)
	withGuests(t, func(t *testing.T, s *guestSite) {
		boot, scan, n := recorded(t, "debian-boot"), blocktrace.Sequential(0, 1<<30, 1<<20), s.node(1<<30)
		n.play(n.restore(s.disk(scan, 0)), scan)
		n.play(n.restore(s.disk(boot, 0)), boot).want(t, "first boot", 220, 280)
	})
}

func TestGuestsOfOtherKinds(t *testing.T) {
	testtier.System.Only(t)
	withGuests(t, func(t *testing.T, s *guestSite) {
		git, sqlite := recorded(t, "xfs-git"), recorded(t, "btrfs-sqlite")
		s.cold(s.disk(git, 0), 0, git).want(t, "git on XFS", 72, 110)
		id := s.disk(sqlite, 0)
		s.cold(id, 0, sqlite).want(t, "SQLite on btrfs", 200, 220)
		paid := s.cold(id, 64<<20, sqlite)
		paid.want(t, "SQLite with a cache of a third", 1765, 200)
		s.prices.EgressPerGiB = 0
		if free := s.cold(id, 64<<20, sqlite); free.fetched < paid.fetched*5/4 {
			t.Errorf("free downloads allow no more guesses: %v", free)
		}
	})
	withGuests(t, func(t *testing.T, s *guestSite) {
		boot, reboot := recorded(t, "server-boot"), recorded(t, "server-reboot")
		id, n := s.disk(slices.Concat(boot, reboot), 0), s.node(0)
		n.play(n.restore(id), boot).want(t, "first boot through GRUB", 220, 340)
		time.Sleep(30 * time.Second)
		n.stop()
		n = s.node(0)
		n.play(n.restore(id), reboot).want(t, "its next boot, during a rebuild", 30, 180)
	})
}

// The estimate is for a lasting workload, so two replays fill the cache first.
func TestGuestMissesAreEstimated(t *testing.T) {
	testtier.System.Only(t)
	const cacheBytes = 64 << 20 // the least setting; each trace exceeds it
	for _, name := range []string{"server-boot", "ext4-tar", "postgresql-pgbench", "postgresql-recovery", "btrfs-sqlite"} {
		withGuests(t, func(t *testing.T, s *guestSite) {
			s.memory = 16 << 20 // the least setting; the estimate covers only the disk
			trace := recorded(t, name)
			id := s.disk(trace, 0)
			var estimates [4]float64
			for i := range 3 {
				n := s.node(cacheBytes << i)
				n.bucket.hidesLists.Store(true)
				v := n.restore(id)
				n.play(v, slices.Concat(trace, trace))
				before, p, misses := n.CacheModelMisses(), n.play(v, trace), n.CacheModelMisses()
				if n.stop(); i == 0 {
					for k := range misses {
						misses[k] -= before[k]
					}
					estimates = misses.HitRatios(p.read-p.missed, p.missed)
				}
				got, want := 100*(1-estimates[i+1]), 100*float64(p.missed)/float64(p.read)
				if t.Logf("%s with %d MiB: %.1f %% estimated, %.1f %% missed", name, cacheBytes<<i>>20, got, want); math.Abs(got-want) > 5 {
					t.Error("the estimate is off by more than five points")
				}
			}
		})
	}
}
