package cache

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/blocktrace"
	"github.com/isergate/isergate/internal/testtier"
)

// The tests in this file replay guests on volumes that have been used, and on slow links.

// otherData is beyond everything that a recorded guest reads.
const otherData = 64 << 30

// randomReads returns serial reads of 8 KiB, uniformly distributed over span bytes.
func randomReads(rng *rand.Rand, from, span int64, n int) (trace blocktrace.Trace) {
	const page = 8 << 10
	for range n {
		trace = append(trace, blocktrace.Read{Offset: from + rng.Int64N(span/page)*page, Length: page})
	}
	return trace
}

// scatteredReads spend a volume's credit, and nearly fill a cache of 256 MiB.
func scatteredReads() blocktrace.Trace {
	return randomReads(rand.New(rand.NewPCG(1, 2)), otherData, 512<<20, 300)
}

// dayAfterRandomReads plays a trace on a node that has served scatteredReads a day earlier.
func (s *guestSite) dayAfterRandomReads(id uuid.UUID, trace blocktrace.Trace) played {
	n := s.node(256 << 20)
	defer n.stop()
	n.bucket.hidesLists.Store(true)
	v := n.restore(id)
	n.play(v, scatteredReads())
	time.Sleep(24 * time.Hour)
	return n.play(v, trace)
}

// onSlowLink plays a trace on a cold node with a link of 100 Mbit/s.
func (s *guestSite) onSlowLink(id uuid.UUID, trace blocktrace.Trace) played {
	slow := *s
	slow.link.mbits = 100
	return slow.cold(id, 0, trace)
}

// wantWithin logs a result, and checks its duration and the MiB that it has fetched.
func (p played) wantWithin(t *testing.T, what string, seconds float64, fetched int64) {
	t.Helper()
	t.Logf("%s: %v", what, p)
	if p.Elapsed.Seconds() > seconds || p.fetched > fetched<<20 {
		t.Errorf("%s: want at most %g s and %d MiB", what, seconds, fetched)
	}
}

func TestGuestBootsADayAfterRandomReads(t *testing.T) {
	testtier.System.Only(t)
	withGuests(t, func(t *testing.T, s *guestSite) {
		boot := recorded(t, "debian-boot")
		id := s.disk(slices.Concat(boot, scatteredReads()), 0)
		s.dayAfterRandomReads(id, boot).want(t, "first boot", 220, 280)
	})
}

func TestGuestRecoversOnASlowLink(t *testing.T) {
	testtier.System.Only(t)
	withGuests(t, func(t *testing.T, s *guestSite) {
		recovery := recorded(t, "postgresql-recovery")
		s.onSlowLink(s.disk(recovery, 0), recovery).wantWithin(t, "crash recovery", 13, 130)
	})
}

func TestGuestReadsUniformly(t *testing.T) {
	testtier.System.Only(t)
	withGuests(t, func(t *testing.T, s *guestSite) {
		const span, reads = 160 << 20, 6144
		s.memory = 16 << 20
		id, n := s.disk(blocktrace.Sequential(0, span, 1<<20), 0), s.node(span*8/10)
		v, rng := n.restore(id), rand.New(rand.NewPCG(1, 2))
		n.play(v, randomReads(rng, 0, span, 2*reads))
		n.play(v, randomReads(rng, 0, span, reads)).want(t, "with 80 % cached", 1400, 110)
	})
}

// The traces of a group share a disk, to save time.
func TestGuestsAfterOtherUseAndOnASlowLink(t *testing.T) {
	testtier.Long.Only(t)
	for group, cases := range map[string][]struct {
		trace       string
		waits       int // a day after random reads
		fetched     int64
		seconds     float64 // on the slow link
		slowFetched int64
	}{
		"boots": {
			{"debian-boot", 220, 230, 19, 230},
			{"server-boot", 260, 300, 25, 350},
			{"server-reboot", 260, 300, 25, 350},
		},
		"databases": {
			{"btrfs-sqlite", 890, 220, 20, 240},
			{"postgresql-pgbench", 1940, 540, 49, 570},
			{"postgresql-recovery", 330, 240, 13, 120},
			{"postgresql-scan", 100, 530, 34, 550},
		},
		"files": {
			{"ext4-du", 30, 30, 3, 20},
			{"ext4-fsck", 30, 30, 2, 20},
			{"ext4-photos", 50, 50, 4, 50},
			{"ext4-rsync", 90, 220, 14, 210},
			{"ext4-tar", 190, 220, 19, 210},
			{"xfs-git", 70, 110, 8, 110},
		},
	} {
		t.Run(group, func(t *testing.T) {
			withGuests(t, func(t *testing.T, s *guestSite) {
				all := scatteredReads()
				for _, c := range cases {
					all = append(all, recorded(t, c.trace)...)
				}
				id := s.disk(all, 0)
				for _, c := range cases {
					trace := recorded(t, c.trace)
					s.dayAfterRandomReads(id, trace).want(t, c.trace+", a day after random reads", c.waits, c.fetched)
					s.onSlowLink(id, trace).wantWithin(t, c.trace+", on a slow link", c.seconds, c.slowFetched)
				}
			})
		})
	}
}

// Real stores answer after uneven delays, which must not pass for a slow link.
func TestGuestBootsFromAnUnevenStore(t *testing.T) {
	testtier.Long.Only(t)
	withGuests(t, func(t *testing.T, s *guestSite) {
		boot := recorded(t, "debian-boot")
		id := s.disk(boot, 0)
		s.link.jitter = 20 * time.Millisecond
		s.cold(id, 0, boot).want(t, "first boot", 220, 280)
	})
}
