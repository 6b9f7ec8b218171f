package e2e

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

// A cluster of the third release has a volume with more extents than a private map may have, with
// snapshots and history. It is upgraded under load, and its nodes are killed as they migrate that map.
func TestRollingUpgradeOfAnAgedVolume(t *testing.T) {
	const sectors, agedTarget = 1 << 16, target + "-aged"
	released := thirdReleaseBinary(t)
	t.Parallel()
	key, _ := newMasterKey(t)
	c := newRollingUpgrade(t, func(g *gatewayProcess) { g.useKeys(key).program = released })
	c.create()
	first := c.all[0]
	first.run("volume", "create", "aged", "--size", "32MiB", "--block-size", "512", "--target", agedTarget, "--encrypt")
	first.run("volume", "set", "aged", "--history", "1h")
	c.inSync("aged", 3)

	image, round := make([]byte, sectors*512), 0
	want := map[string][]byte{"aged": image}
	scatter := func(n int) {
		l := c.owner("aged").openLUN(agedTarget, 0, "")
		defer l.Session().Kill()
		var writes errgroup.Group
		writes.SetLimit(32)
		round++
		for i := range n {
			lba := (i*40503 + round*977) % sectors
			data := image[lba*512:][:512]
			copy(data, fmt.Sprint(round, lba))
			writes.Go(func() error { return l.Write(t.Context(), uint64(lba), data, false) })
		}
		if err := writes.Wait(); err != nil {
			t.Fatal(err)
		}
	}
	snapshot := func(name string) {
		first.run("snapshot", "create", "aged", name, "--wait")
		want["aged@"+name] = slices.Clone(image)
	}
	check := func(g *gatewayProcess, when string) {
		g.describe() // waits for all volumes
		for name, content := range want {
			if status, got := g.callAPI("GET", "/v1/volumes/"+name+"/image", ""); !bytes.Equal([]byte(got), content) {
				t.Errorf("%s: %s differs: %d %.200q", when, name, status, got)
			}
		}
	}
	scatter(sectors)
	snapshot("released")
	scatter(500)
	first.run("volume", "wait", "aged", "--level", "object")
	past := time.Now()
	want["past"], want["child"] = slices.Clone(image), want["aged@released"]

	for i, g := range c.all {
		c.underLoad(fmt.Sprintf("upgrade node %d", i+1), func() { c.switchTo(g, binary) })
		scatter(500)
		snapshot(fmt.Sprint("mixed", i))
	}
	hasLayers := func(g *gatewayProcess) bool {
		files, _ := filepath.Glob(filepath.Join(g.data(), "layers", "*"))
		return len(files) > 0
	}
	if slices.ContainsFunc(c.all, hasLayers) {
		t.Error("a map is shared before the upgrade is finalized")
	}
	first.run("upgrade", "finalize")
	for range 2 {
		c.underLoad("kill the owner once it has begun a layer", func() {
			c.inSync("aged", 3)
			owner := c.owner("aged")
			scatter(500)
			for deadline := time.Now().Add(3 * time.Minute); !hasLayers(owner); time.Sleep(time.Millisecond) {
				if time.Now().After(deadline) {
					t.Fatal("the map does not migrate")
				}
			}
			owner.kill()
			c.rejoin(owner)
		})
	}
	scatter(500)
	snapshot("migrated")
	first.run("volume", "clone", "aged", "past", "--at", past.Format(time.RFC3339Nano))
	first.run("volume", "clone", "aged@released", "child")
	first.collect("aged", "--grace", "0")
	check(first, "after the migration")
	first.run("volume", "wait", "crash", "--level", "object")

	g := newGatewayOn(t, first.bucket(), smallCache, "--open").useKeys(key)
	c.restore(released, g)
	g.run("volume", "restore", "--from", g.bucket(), "--all")
	check(g, "after a restore")
	g.run("bucket", "inspect", "--verify", g.bucket(), "--key-file", g.dir+"/keys")
}
