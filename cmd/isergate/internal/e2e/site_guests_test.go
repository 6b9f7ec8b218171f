package e2e

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/blocktrace"
)

const (
	guestDiskBytes = 3 << 30
	// guestRegion is the unit in which a guest's disk has data around the trace's reads. The rest is holes.
	guestRegion = 256 << 10
	cacheLine   = 64 << 10
	// maxAmplification limits the downloads of a replay, as a multiple of its footprint.
	maxAmplification = 6
)

// guestsHost runs the guests.
var guestsHost = &siteHost{initiator: hypervisor, iser: true}

// siteGuest is a disk that gets the recorded reads of a real guest.
type siteGuest struct {
	siteDisk
	trace blocktrace.Trace
	image string // the file that the disk must equal
}

// importGuest creates the disk of a trace. Its data compresses to half, and no two sectors are equal.
func (s *runningSite) importGuest(name string, seed byte) *siteGuest {
	trace, err := blocktrace.Recorded(name)
	s.must(err)
	image, err := os.Create(filepath.Join(s.dir, name+".raw"))
	s.must(err)
	s.must(image.Truncate(guestDiskBytes))
	random, region := rand.NewChaCha8([32]byte{seed}), make([]byte, guestRegion)
	for _, off := range trace.Regions(guestRegion) {
		for sector := 0; sector < len(region); sector += 512 {
			_, _ = random.Read(region[sector:][:256]) // it never fails
		}
		_, err := image.WriteAt(region, off)
		s.must(err)
	}
	s.must(image.Close())
	guest, g := &siteGuest{trace: trace, image: image.Name()}, s.nodes[0]
	g.run("volume", "import", image.Name(), name, "--format", "raw")
	g.run("host", "add", "hypervisor", hypervisor)
	g.json(&guest.Attachment, "volume", "attach", name, "hypervisor")
	return guest
}

// startGuestsCold replays the traces on gw2, whose cache has lost their data to the other disks.
func (s *runningSite) startGuestsCold() {
	for _, guest := range s.guests {
		s.nodes[0].run("volume", "move", guest.Volume, "gw2")
		cost := s.replay(guest, "on a cold cache", "gw1", "gw2", "gw3")
		if least := guest.footprint() / 4; cost.downloaded < least {
			s.t.Errorf("%s downloaded less than %d MiB, so the cache was not cold", guest.Volume, least>>20)
		}
	}
}

// restartGuests replays the traces on machines that have taken the disks over. Those must have found
// the working sets. How much of them they load depends on the room that the other disks leave.
func (s *runningSite) restartGuests(when string, machines ...string) {
	for _, guest := range s.guests {
		s.replay(guest, when, machines...)
		warm := s.traffic(guest, "warm", machines)
		s.t.Logf("campaign: %s %s: %d KiB loaded for its working set", guest.Volume, when, warm.downloaded>>10)
		if warm.downloaded == 0 {
			s.t.Errorf("no node has read the working set of %s", guest.Volume)
		}
	}
}

// footprint is the size of the cache lines that the guest reads from.
func (g *siteGuest) footprint() int64 { return int64(len(g.trace.Regions(cacheLine))) * cacheLine }

// replay sends a guest's reads to the machines, compares every byte, and limits the downloads.
// Waits are only logged, because a hit can be slow on a busy machine.
func (s *runningSite) replay(guest *siteGuest, when string, machines ...string) bootCost {
	image, err := os.Open(guest.image)
	s.must(err)
	defer image.Close()
	unit, blockSize, closeUnit, err := guest.multipath(guest.options(guestsHost), s.portals(machines...))(s.t.Context())
	s.must(err)
	defer closeUnit()

	before := s.readCost(guest, machines)
	result, err := guest.trace.Replay(func(off, n int64) error {
		got, want := make([]byte, n), make([]byte, n)
		if _, err := image.ReadAt(want, off); err != nil {
			return err
		}
		if err := unit.Read(s.t.Context(), uint64(off)/uint64(blockSize), got); err != nil {
			return err
		}
		if !bytes.Equal(got, want) {
			return fmt.Errorf("wrong data in the %d bytes at offset %d", n, off)
		}
		return nil
	})
	if err != nil {
		s.t.Errorf("%s %s: %v", guest.Volume, when, err)
	}
	after := s.readCost(guest, machines)
	cost := bootCost{int64(result.Waits), after.gets - before.gets, after.downloaded - before.downloaded, after.missed - before.missed}
	s.t.Logf("campaign: %s %s, %d reads of %d MiB in %.1f s: %v", guest.Volume, when, len(guest.trace), guest.trace.Bytes()>>20, result.Elapsed.Seconds(), cost)
	if most := maxAmplification * guest.footprint(); cost.gets >= int64(len(guest.trace)) || cost.downloaded > most {
		s.t.Errorf("%s %s: want fewer GETs than reads, and at most %d MiB downloaded", guest.Volume, when, most>>20)
	}
	return cost
}

// readCost returns the present counts of a guest's disk.
func (s *runningSite) readCost(guest *siteGuest, machines []string) bootCost {
	cost := s.traffic(guest, "read", machines)
	cost.missed = s.node(machines[0]).show(guest.Volume).Cache.MissBytes
	return cost
}

// traffic returns the GETs and downloads of one job for a guest's disk.
func (s *runningSite) traffic(guest *siteGuest, job string, machines []string) (sum bootCost) {
	for _, m := range machines {
		var reading api.MeterReading
		s.node(m).get(&reading, "/v1/cost/meter")
		for _, u := range reading.Recent {
			if u.Volume == guest.VolumeUUID && u.Job == job {
				sum.gets += u.Get
				sum.downloaded += u.DownloadedBytes
			}
		}
	}
	return sum
}
