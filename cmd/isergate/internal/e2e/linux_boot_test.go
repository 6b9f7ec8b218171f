package e2e

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/blocktrace"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/s3test"
)

// maxWarmWaits is how often a boot may wait for the bucket after a failover.
const maxWarmWaits = 30

// TestLinuxBootsAfterFailover boots Debian from a cold LUN, and again after a failover. A replay of its
// reads must cost about the same, because the cache's other tests use replays in place of guests.
func TestLinuxBootsAfterFailover(t *testing.T) {
	testtier.Lab.Only(t)
	testtier.System.Need(t, "debootstrap", "qemu-system-x86_64")
	if os.Geteuid() != 0 {
		t.Skip("only root builds the Debian image")
	}
	const guestCommand = "systemctl start multi-user.target"
	image := strings.TrimSpace(must(t, repoRoot+"/.ci/sitelab/image"))
	var traces []blocktrace.Trace
	var guest, replay []bootCost
	t.Run("guest", func(t *testing.T) {
		guest = bootAroundFailover(t, image, func(i int, owner *gatewayProcess) []timedRead {
			reads := recordGuest(t, image, owner.url(target, 0), guestCommand)
			traces = append(traces, traceOf(reads))
			saveTrace(t, fmt.Sprint("boot-", i+1), "Debian 13 boots from ext4, runs "+guestCommand+", and shuts down", traces[i])
			return reads
		})
	})
	if guest == nil {
		return
	}
	t.Run("replay", func(t *testing.T) {
		replay = bootAroundFailover(t, image, func(i int, owner *gatewayProcess) []timedRead {
			return replayTrace(t, owner.options(overTCP, host, target), traces[i])
		})
	})
	for i, r := range replay {
		if !r.resembles(guest[i]) {
			t.Errorf("boot %d cost the guest %v, but the replay %v", i+1, guest[i], r)
		}
	}
}

// bootCost is what a host's reads have cost the owner.
type bootCost struct {
	waits, gets        int64
	downloaded, missed int64 // bytes
}

func (c bootCost) String() string {
	return fmt.Sprintf("%d waits, %d GETs, %.1f MiB downloaded, %.1f MiB missed", c.waits, c.gets, float64(c.downloaded)/(1<<20), float64(c.missed)/(1<<20))
}

// resembles allows a factor of two, because the size of the fetch around a miss follows the measured
// speed of the bucket, and so that of the machine. It ignores missed bytes, which depend on how closely
// a host follows the read-ahead.
func (c bootCost) resembles(o bootCost) bool {
	near := func(a, b, slack int64) bool { return max(a, b) <= 2*min(a, b)+slack }
	return near(c.waits, o.waits, maxWarmWaits) && near(c.gets, o.gets, maxWarmWaits) && near(c.downloaded, o.downloaded, 32<<20)
}

// bootAroundFailover calls boot on a new site with cold caches, kills the owner, and calls boot again.
func bootAroundFailover(t *testing.T, image string, boot func(i int, owner *gatewayProcess) []timedRead) (costs []bootCost) {
	c, store := newColdSite(t, image)
	measure := func(owner *gatewayProcess) []timedRead {
		gets, downloaded := owner.downloads("read")
		missed := owner.show("root").Cache.MissBytes
		reads := boot(len(costs), owner)
		allGets, allDownloaded := owner.downloads("read")
		cost := bootCost{int64(store.waits(reads)), allGets - gets, allDownloaded - downloaded, owner.show("root").Cache.MissBytes - missed}
		costs = append(costs, cost)
		t.Logf("boot %d, with %d reads of %d MiB: %v", len(costs), len(reads), traceOf(reads).Bytes()>>20, cost)
		if c.owner("root") != owner {
			t.Fatal("the owner changed during the boot, so its counts are incomplete")
		}
		return reads
	}

	owner := c.owner("root")
	reads := measure(owner)
	// A list that is stored during the boot may have only hot lines. The successor's cache tells them apart.
	isWarm := func(g *gatewayProcess) bool {
		cached := int64(g.number(`isergate_volume_cache_resident_bytes{volume="root"}`))
		return g != owner && cached >= traceOf(reads).Bytes()/2
	}
	if poll(time.Minute, func() bool { return store.hasWorkingSet(reads) && slices.ContainsFunc(c.all, isWarm) }) {
		t.Logf("the successor has the working set %.0f s after the last read", time.Since(reads[len(reads)-1].Ended).Seconds())
	} else {
		t.Error("the boot's working set has not reached the bucket and a successor")
	}
	c.inSync("root", 3)
	owner.kill()
	owner = c.owner("root")
	// A replay has no pauses, so it would overtake the loading where a guest does not.
	c.until("the new owner has stopped loading", func() bool {
		before, _ := owner.downloads("warm")
		time.Sleep(5 * time.Second)
		after, _ := owner.downloads("warm")
		return after == before
	})
	gets, downloaded := owner.downloads("warm")
	t.Logf("the new owner has loaded %.1f MiB with %d GETs", float64(downloaded)/(1<<20), gets)
	measure(owner)

	if costs[0].waits <= maxWarmWaits {
		t.Errorf("the first boot waited only %d times, so the cache was not cold", costs[0].waits)
	}
	if costs[1].waits > maxWarmWaits {
		t.Errorf("the boot after the failover waited %d times, want at most %d", costs[1].waits, maxWarmWaits)
	}
	return costs
}

// newColdSite starts three nodes with default settings, which serve an image as the volume "root".
// Another gateway has uploaded it, so it is in none of their caches or journals.
func newColdSite(t *testing.T, image string) (*nodes, *distantStore) {
	server := s3test.New(t, s3test.Versitygw)
	if err := server.CreateBucket(t.Context(), "isergate"); err != nil {
		t.Fatal(err)
	}
	store := newDistantStore(t, server)
	bucket := store.URL("isergate", "site")
	uploader := newGatewayOn(t, bucket, "cache: {journal: 512MiB, read_cache: 64MiB}")
	uploader.env = server.Env()
	uploader.start().run("volume", "import", image, "root")
	uploader.run("drain")
	uploader.stop()

	c := startNodes(t, bucket, 3, nil, func(g *gatewayProcess) {
		g.env = server.Env()
		g.putFile("isergate.yaml", "")
	})
	c.vote(c.all...)
	c.all[0].run("volume", "restore", "--from", bucket, "--volume", "root")
	c.all[0].run("volume", "set", "root", "--ack", "quorum")
	c.all[0].run("target", "create", target)
	c.all[0].run("lun", "map", target, "root")
	c.inSync("root", 3)
	return c, store
}

// downloads returns the GETs and the downloaded bytes of one of the node's jobs.
func (g *gatewayProcess) downloads(job string) (gets, bytes int64) {
	_, text := g.callAPI("GET", "/metrics", "")
	for line := range strings.Lines(text) {
		series, value, _ := strings.Cut(strings.TrimSpace(line), "} ")
		n, _ := strconv.ParseFloat(value, 64)
		switch {
		case !strings.Contains(series, `task="`+job+`"`):
		case strings.Contains(series, `op="get"`):
			gets += int64(n)
		case strings.Contains(series, `direction="down`):
			bytes += int64(n)
		}
	}
	return gets, bytes
}
