package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/sparsecache"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
)

// fillCache gives a stopped node a full read cache of sparse files. Its entries name addresses of the
// volume from 1 TiB on, which the test must not use.
func (g *gatewayProcess) fillCache(volume string, written, fetched int64) {
	g.t.Helper()
	c := sparsecache.Cache{
		Volumes: []uuid.UUID{uuid.MustParse(volume)}, Written: written, Fetched: fetched, SegmentBytes: 64 << 20, ExtentBytes: 1 << 20,
		FirstFile: 1 << 62, FirstSector: 1 << 31, // files that the pool has made before the journal's first segment
	}
	slot, err := os.Open(filepath.Join(g.data(), "journal", "000000"))
	if err == nil {
		_, err = slot.ReadAt(c.Journal[:], 16)
		err = errors.Join(err, slot.Close())
	}
	err = errors.Join(err, c.Build(func(name string, size int64, content []byte) error {
		path := filepath.Join(g.data(), name)
		return errors.Join(os.WriteFile(path, content, 0o600), os.Truncate(path, max(size, int64(len(content)))))
	}))
	if err != nil {
		g.t.Fatal(err)
	}
	g.putFile("isergate.yaml", strings.Replace(fileText(g.t, g.dir+"/isergate.yaml"), "read_cache: 64MiB", fmt.Sprintf("read_cache: %dMiB", (written+fetched)>>20), 1))
}

const largeCacheSettings = "memory: 32GiB\niser: {memory: 128MiB}\ncache: {journal: 256MiB, arena: 128MiB, map_memory: 128MiB, read_cache: 64MiB}\n"

// awaitLocators waits until a node with a filled cache has written the files that speed up its next start.
func (g *gatewayProcess) awaitLocators() {
	g.t.Helper()
	written := func() bool {
		names, _ := filepath.Glob(filepath.Join(g.data(), "readcache*locator")) // the pattern is valid
		return len(names) == 2
	}
	if !poll(5*time.Minute, written) {
		g.t.Fatal("the cache has no locators")
	}
}

// BenchmarkLargeCacheStart reports the median time from the launch of a gateway until a host has read cached
// data, in three starts after a stop and three after a kill. Run it with -benchtime 1x.
func BenchmarkLargeCacheStart(b *testing.B) {
	for _, gib := range []int64{20, 2048} {
		for _, kind := range []string{"written", "fetched"} {
			b.Run(fmt.Sprintf("%dGiB/%s", gib, kind), func(b *testing.B) {
				written, fetched := gib<<30, int64(0)
				if kind == "fetched" { // the pool keeps a few files
					written, fetched = 1<<30, (gib-1)<<30
				}
				measureStarts(b, written, fetched)
			})
		}
	}
}

func measureStarts(b *testing.B, written, fetched int64) {
	g := newGatewayOn(b, "", largeCacheSettings, "--open").start()
	g.args[slices.Index(g.args, "--portal")+1] = g.portal
	g.run("volume", "create", "large", "--size", "16TiB", "--target", crashTarget)
	upload := func(command string) {
		g.blockIO(command)
		g.run("volume", "wait", "large", "--level", "object")
	}
	upload("write 0 1M") // the cache of a volume without uploads does not survive the restart
	large := g.show("large").UUID
	g.stop()
	g.fillCache(large, written, fetched)
	g.start()
	upload("write -P 5 0 1M")
	g.awaitLocators()

	got := make([]byte, 4096)
	read := func() error {
		session, err := initiator.Dial(b.Context(), g.options(overTCP, "iqn.2026-11.io.isergate:start", crashTarget))
		if err != nil {
			return err
		}
		defer session.Kill()
		lun, err := session.OpenLUN(b.Context(), 0)
		if err != nil {
			return err
		}
		return lun.Read(b.Context(), 0, got)
	}
	for name, end := range map[string]func(){"stop": func() { g.stop() }, "kill": g.kill} {
		var took []time.Duration
		for range 3 {
			end()
			began := time.Now()
			g.launch()
			for err := read(); err != nil; err = read() {
				if time.Since(began) > time.Minute {
					b.Fatal(err)
				}
				time.Sleep(5 * time.Millisecond)
			}
			took = append(took, time.Since(began))
			g.run("status", "--wait", "60s") // the portal opens before the API's socket
			if cache := g.show("large").Cache; got[0] != 5 || cache.HitBytes == 0 || cache.MissBytes > 0 {
				b.Fatalf("the host has read %d, and the cache reports %+v", got[0], cache)
			}
		}
		slices.Sort(took)
		b.ReportMetric(took[1].Seconds()*1e3, "ms/after-"+name)
	}
	b.ReportMetric(0, "ns/op")
}

// Each node has 2 TiB cached, and takes about 1 GiB of memory.
func TestLargeCachesKeepTheirLeases(t *testing.T) {
	testtier.Long.Only(t)
	need(t, "qemu-io")
	const cached, written, fetched = "isergate_readcache_media_bytes", 1536 << 30, 512 << 30
	c := startNodes(t, "file://"+t.TempDir(), 3, nil, func(g *gatewayProcess) {
		g.putFile("isergate.yaml", largeCacheSettings)
	})
	c.all[0].run("volume", "create", "crash", "--size", "1GiB", "--target", crashTarget)
	c.all[0].run("volume", "create", "large", "--size", "16TiB", "--target", crashTarget)
	c.inSync("large", 3)
	c.inSync("crash", 3)
	writer := c.owner("large") // the cache of a volume without uploads does not survive the restart
	must(t, "qemu-io", "-f", "raw", writer.url(crashTarget, 1), "-c", "write 0 1M")
	writer.run("drain")
	for _, g := range c.all {
		g.run("drain")
	}
	large := c.all[0].show("large").UUID
	for _, g := range c.all {
		g.stop()
	}
	for _, g := range c.all {
		g.fillCache(large, written, fetched)
	}
	for _, g := range c.all {
		g.launch()
	}
	for _, g := range c.all {
		g.run("status", "--wait", "60s")
	}
	c.inSync("crash", 3)
	owner := c.owner("crash")
	owner.run("volume", "move", "crash", owner.show("crash").Owner) // so that the balancer leaves it there
	generation, began := owner.show("crash").Generation, time.Now()
	check := func(event string) {
		t.Helper()
		c.inSync("crash", 3)
		for i, g := range c.all {
			margin := g.number("isergate_cluster_lease_least_margin_seconds")
			t.Logf("%s, %v: node %d has had a margin of %.2f s", event, time.Since(began).Round(time.Second), i+1, margin)
			if margin <= 0 {
				t.Errorf("%s: the lease of node %d has lapsed", event, i+1)
			}
		}
		if now := owner.show("crash").Generation; now != generation {
			t.Fatalf("%s: the volume has gone from generation %d to %d", event, generation, now)
		}
	}
	loads := func(g *gatewayProcess) int { return strings.Count(fileText(t, g.dir+"/log"), "read cache loaded") }
	c.until("all caches are loaded", func() bool {
		return !slices.ContainsFunc(c.all, func(g *gatewayProcess) bool { return loads(g) == 0 })
	})

	other := c.all[(slices.Index(c.all, owner)+1)%3]
	other.awaitLocators()
	other.kill()
	other.start()
	owner.blockIO("write -P 5 0 8M")
	c.until("the cache is loaded again", func() bool { return loads(other) == 2 })
	check("a restart")

	owner.blockIO("write -P 6 8M 512M", "read -P 5 0 8M", "read -P 6 8M 512M")
	check("a bulk write")

	for i, g := range c.all {
		if n := g.number(cached); n < (written+fetched)*0.9 {
			t.Errorf("node %d has kept only %.0f bytes", i+1, n)
		}
	}
	owner.run("lun", "unmap", crashTarget, "1")
	owner.run("volume", "delete", "large")
	c.until("the deleted volume has left the lines", func() bool {
		owner.blockIO("write -P 7 0 1M", "read -P 6 8M 1M")
		return !slices.ContainsFunc(c.all, func(g *gatewayProcess) bool { return g.number(cached) > written+fetched/8 })
	})
	check("a deletion")
}
