package e2e

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator/oracle"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/s3test"
)

// noise returns a file of incompressible data.
func (g *gatewayProcess) noise(seed byte, size int) string {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return g.putFile("noise", string(data))
}

// overwrite replaces the whole 1 MiB volume v, uploads it, and returns a file with its content.
func (g *gatewayProcess) overwrite(times byte) (raw string) {
	g.t.Helper()
	for i := range times {
		raw = g.noise(times<<4+i, 1<<20)
		must(g.t, "qemu-io", "-f", "raw", "-c", "write -s "+raw+" 0 1M", g.url(target, 0))
		g.run("volume", "wait", "v", "--level", "object")
	}
	return raw
}

// audited verifies the bucket, and returns what it holds of a volume.
func (g *gatewayProcess) audited(name string) api.BucketVolume {
	g.t.Helper()
	var found []api.BucketVolume
	g.json(&found, "bucket", "inspect", "--verify", g.bucket())
	i := slices.IndexFunc(found, func(v api.BucketVolume) bool { return v.Name == name })
	if i < 0 {
		g.t.Fatalf("no volume %s in %+v", name, found)
	}
	return found[i]
}

func (g *gatewayProcess) collect(name string, flags ...string) (r api.Collected) {
	g.t.Helper()
	g.json(&r, append([]string{"volume", "gc", name, "--wait"}, flags...)...)
	return r
}

func TestVolumeGC(t *testing.T) {
	t.Parallel()
	inBothModes(t, func(t *testing.T, g, other *gatewayProcess, _ bool) {
		g.run("volume", "create", "v", "--size", "1MiB", "--target", target)
		raw := g.overwrite(4)
		g.fails(exitUsage, "grace period", "volume", "gc", "v", "--grace", "-1s")
		g.fails(exitFailed, "no volume", "volume", "gc", "w")
		if r := g.collect("v", "--dry-run", "--grace", "0"); r.DeletedBytes < 3<<20 || g.audited("v").Bytes < 4<<20 {
			t.Errorf("a dry run: %+v", r)
		}
		if r := g.collect("v"); r.Storage.ReclaimableBytes < 3<<20 || g.audited("v").Bytes < 4<<20 {
			t.Errorf("within the grace period: %+v", r)
		}
		r, stored := g.collect("v", "--grace", "0"), g.audited("v").Bytes
		if s := r.Storage; r.DeletedBytes < 3<<20 || stored > 1200<<10 || s.StoredBytes != stored || s.LiveBytes != 1<<20 || s.Requests.Delete == 0 {
			t.Errorf("%d bytes are stored after %+v", stored, r)
		}
		wantWords(t, g.run("operations"), "collection")
		wantWords(t, g.run("volume", "show", "v"), " live, ", "DELETE")

		// A former owner deletes nothing that its successor needs.
		other.restoreAndMap()
		if r := g.try("volume", "gc", "v", "--wait", "--grace", "0"); r.code != exitFailed {
			t.Errorf("a fenced owner collected: %+v", r)
		}
		other.equal(raw, "", "collection and restore")
		must(t, "qemu-io", "-f", "raw", "-d", "unmap", "-c", "discard 0 1M", other.url(target, 0))
		other.run("volume", "gc", "v", "--grace", "0")
		await(t, "the background cycle", func() bool { return other.audited("v").Bytes < 100<<10 })
	})
}

func TestCompressionSwitch(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget)
	g.blockIO("write -P 0 0 1M", "write -P 1 1M 1M")
	g.run("drain")
	compressed := g.audited("crash").Bytes
	g.fails(exitUsage, "use on or off", "volume", "set", "crash", "--compression", "lz4")
	g.run("volume", "set", "crash", "--compression", "off")
	g.restartCold()
	g.blockIO("read -P 0 0 1M", "read -P 1 1M 1M", "write -P 2 2M 1M")
	g.run("drain")
	if all := g.audited("crash").Bytes; compressed > 64<<10 || all < 1<<20 {
		t.Errorf("%d bytes with compression, %d after 1 MiB without", compressed, all)
	}
}

func TestMinimumAgeIsReported(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	g := newGateway(t, "--open").configure("gc: {min_age: 30d, keeps_deleted: true}").start()
	g.run("volume", "create", "v", "--size", "1MiB", "--target", target)
	g.overwrite(2)
	wantWords(t, g.run("volume", "gc", "v", "--wait", "--grace", "0"), "held back", "30 days", "indefinitely")
	wantWords(t, g.run("events"), "bucket_retention")
	if stored := g.audited("v").Bytes; stored < 2<<20 {
		t.Errorf("young objects were deleted: %d bytes remain", stored)
	}
}

func TestScrubRepairsADeletedObject(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io", "qemu-img")
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "v", "--size", "1MiB", "--target", target)
	raw := g.overwrite(2)
	g.collect("v", "--grace", "0")
	g.equal(raw, "", "collection")
	loseData := func() { must(t, "find", g.dir+"/bucket", "-type", "f", "-size", "+100k", "-delete") }
	loseData()
	wantWords(t, g.try("volume", "verify", "v").stderr, "volume repair v")
	g.run("volume", "repair", "v")
	g.audited("v")
	g.stop()
	loseData()
	g.fails(exitFailed, "is missing", "bucket", "inspect", "--verify", g.bucket())
	g.configure("scrub: {interval: 1s}").start()
	await(t, "a scrub pass", func() bool { return !g.show("v").Storage.Scrubbed.IsZero() })
	wantWords(t, g.run("events"), "bucket_repaired")
	g.audited("v")
	g.kill()
	g.lose(".")
	g.start().restoreAndMap()
	g.equal(raw, "", "the repair")
}

// keepCollecting runs cycles without a grace period until stop is called.
func (g *gatewayProcess) keepCollecting(name string) (stop func()) {
	ctx, cancel := context.WithCancel(g.t.Context())
	node, err := api.NewClient(g.api(), api.ClientOptions{})
	if err != nil {
		g.t.Fatal(err)
	}
	var cycles sync.WaitGroup
	cycles.Go(func() {
		defer node.Close()
		for backoff.Sleep(ctx, 50*time.Millisecond) == nil {
			_, _ = node.CollectVolume(ctx, name, api.CollectVolume{Wait: true, GraceSeconds: new(0.0)}) // fails while the gateway is down
		}
	})
	return func() { cancel(); cycles.Wait() }
}

// An encrypted volume moves from a directory to each kind of store, is collected there through
// crashes, and is restored from a copy of that store.
func TestCollectedVolumeMoves(t *testing.T) {
	t.Parallel()
	for _, kind := range append([]s3test.Kind{"directory"}, s3test.Kinds...) {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			if kind == s3test.Radosgw && !testtier.Long.On() || testing.Short() {
				t.Skip("slow; radosgw needs ISERGATE_LONG=1")
			}
			rounds, rng := crashRounds(t, testtier.Soak.Pick(1, 30))
			key, _ := newMasterKey(t)
			g, h := newGateway(t, "--open").useKeys(key), newHistory(t, rng)
			to := "file://" + g.dir + "/second"
			if kind != "directory" {
				server := s3test.New(t, kind)
				if err := server.CreateBucket(t.Context(), "isergate"); err != nil {
					t.Fatal(err)
				}
				to, g.env = server.URL("isergate", "site"), server.Env()
			}
			g.start().run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget, "--encrypt")
			g.run("drain")
			stop := g.keepCollecting("crash")
			(&nodes{t: t, all: []*gatewayProcess{g}, depth: 2}).through(h, rng, func() {
				// Without a grace period, collection can outrun a slow store. The copy must then say so.
				if r := g.try("bucket", "copy", g.bucket(), to); r.code != 0 {
					wantWords(t, r.stderr, "deletes objects faster than they are copied")
					stop()
					g.run("bucket", "copy", g.bucket(), to)
				}
			})
			stop()
			g.collect("crash", "--grace", "0") // the end of the copy is gone from the source
			g.run("bucket", "repoint", "--from", g.bucket(), "--to", to)
			from := g.bucket()
			g.home = to

			stop = g.keepCollecting("crash")
			for range rounds {
				g.writeUntilKilled(h, rng)
				g.lose("readcache")
				if err := h.Rebase(g.start().verify(h, 0, oracle.KeepAcked)); err != nil {
					t.Fatal(err)
				}
			}
			stop()
			if s := g.collect("crash", "--grace", "0").Storage; g.audited("crash").Bytes > s.LiveBytes*3/2+512<<10 || s.Retention != "" {
				t.Errorf("after a full cycle: %+v", s)
			}
			wantWords(t, g.try("bucket", "copy", from, to).stderr, "check the order of the arguments")
			g.kill()
			g.lose(".")
			g.home = "file://" + g.dir + "/third"
			g.run("bucket", "copy", to, g.bucket())
			g.start().restoreCrash()
			g.verify(h, 0, oracle.KeepAcked)
		})
	}
}
