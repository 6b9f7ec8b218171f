package e2e

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
)

// readWithoutMisses checks the first 8 MiB of the volume, which must come from the cache's disk.
func (g *gatewayProcess) readWithoutMisses(when string) {
	g.t.Helper()
	const hits, misses = `isergate_readcache_hits_total{tier="media"}`, "isergate_readcache_misses_total"
	hit, missed := g.metric(hits), g.metric(misses)
	before := g.show("crash").Cache
	g.blockIO("read -P 5 0 8M")
	if c := g.show("crash").Cache; c.HitBytes-before.HitBytes < 8<<20 || c.MissBytes != before.MissBytes {
		g.t.Errorf("%s: the volume's counters went from %+v to %+v", when, before, c)
	}
	if g.metric(hits) == hit || g.metric(misses) != missed {
		g.t.Errorf("%s: hits went from %s to %s, misses from %s to %s", when, hit, g.metric(hits), missed, g.metric(misses))
	}
}

func TestReadCacheSurvivesTheProcess(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget)
	g.blockIO("write -P 5 0 8M")
	g.run("drain")
	g.kill()
	g.start().readWithoutMisses("after kill -9")
	g.stop()
	g.start().readWithoutMisses("after a restart")
}

func TestCachedSegmentsSurviveTheProcess(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	settings := strings.NewReplacer("journal: 256MiB", "journal: 128MiB", "read_cache: 64MiB", "read_cache: 256MiB").Replace(roomyCache)
	g := newGatewayOn(t, "", settings, "--open").start()
	g.run("volume", "create", "crash", "--size", "64MiB", "--target", crashTarget)
	g.blockIO("write -P 5 0 8M", "write -P 6 8M 50M", "write -P 7 8M 50M", "write -P 8 8M 50M")
	g.kill()
	if files, _ := filepath.Glob(filepath.Join(g.data(), "journal", "cached-*0000000000000001")); len(files) != 1 {
		t.Errorf("the cache has not taken the first segment: %v", files)
	}
	g.start().readWithoutMisses("after kill -9")
	g.blockIO("read -P 8 8M 50M")
}

func TestSuccessorFetchesTheHotSet(t *testing.T) {
	t.Parallel()
	testtier.Long.Only(t)
	need(t, "qemu-io")
	c := newCluster(t, 3)
	c.vote(c.all...)
	owner := c.owner("crash")
	owner.blockIO("write -P 5 0 8M")
	owner.run("drain")
	owner.blockIO("read 0 8M", "read 0 8M")
	const cached = "isergate_readcache_media_bytes"
	replicas := slices.DeleteFunc(slices.Clone(c.all), func(g *gatewayProcess) bool { return g == owner })
	successor := -1
	warm := func(g *gatewayProcess) bool { return g.metric(cached) == owner.metric(cached) }
	c.until("a replica is warm from its journal", func() bool {
		successor = slices.IndexFunc(replicas, warm)
		return successor >= 0
	})
	g := replicas[successor]
	g.run("drain")
	g.stop()
	g.lose("readcache")
	g.start()
	c.inSync("crash", 3)
	c.until("a replica is warm again", func() bool { return slices.ContainsFunc(replicas, warm) })
	time.Sleep(3 * time.Second) // its next report tells the leader
	owner.kill()
	replicas[0].blockIO("read 15M 4k") // waits for the failover
	c.owner("crash").readWithoutMisses("after a failover")
}
