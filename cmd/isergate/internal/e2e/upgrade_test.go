package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/testtier"
)

// Data directories of the release stay at format 2 until the upgrade is finalized.
func TestFinalizeReleasedData(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io", "xz")
	fresh := newGateway(t).start()
	wantWords(t, fresh.run("upgrade", "status"), "is finalized")
	fresh.run("volume", "create", "new", "--size", "1MiB")
	fresh.collect("new") // writes format 3
	fresh.stop()
	for _, kind := range []string{"standalone", "cluster"} {
		t.Run(kind, func(t *testing.T) {
			g := newFixtureGateway(t)
			must(t, "tar", "-xf", baseline.First.Path(kind+".tar.xz"), "--no-same-owner", "-C", g.dir)
			g.start().awaitState("v", "available")
			g.home = "file://" + g.dir + "/bucket"
			wantWords(t, g.run("status"), "not finalized")
			restore := []string{"volume", "restore", "--from", fresh.bucket(), "--volume", "new"}
			for _, args := range [][]string{
				restore, {"volume", "gc", "v"}, {"volume", "set", "v", "--compression", "on"}, {"volume", "create", "w", "--size", "1MiB", "--encrypt"},
				{"snapshot", "create", "v", "s"}, {"snapshot", "schedule", "create", "v", "s", "--every", "1h", "--keep", "1"},
			} {
				g.fails(exitFailed, "isergate upgrade finalize", args...)
			}
			g.collect("v", "--dry-run")
			g.run("drain")
			before := g.audited("v")
			wantWords(t, g.run("upgrade", "finalize"), "is finalized")
			g.kill()
			if s, err := catalog.Decode([]byte(fileText(t, g.data()+"/catalog"))); err != nil || s.UpgradePending() {
				t.Errorf("the catalogue is at level %d: %v", s.Level, err)
			}
			g.start().awaitState("v", "available")
			g.run("upgrade", "finalize")
			g.run(restore...)
			g.collect("v", "--grace", "0")
			if after := g.audited("v"); before.Format != 2 || after.Format != 3 || after.Objects > before.Objects/4 {
				t.Errorf("before: %+v\nafter: %+v", before, after)
			}
		})
	}
}

func releasedBinary(t *testing.T) string      { return testtier.MustRelease("0.1.0").Binary(t) }
func secondReleaseBinary(t *testing.T) string { return testtier.MustRelease("0.2.0").Binary(t) }
func thirdReleaseBinary(t *testing.T) string  { return testtier.MustRelease("0.3.0").Binary(t) }

func (g *gatewayProcess) restartAs(program string) {
	g.t.Helper()
	g.stop()
	g.program = program
	g.start()
}

// wantRefusedBy checks that a program does not start on the stopped gateway's data directory.
func (g *gatewayProcess) wantRefusedBy(program string) {
	g.t.Helper()
	command := slices.Concat(g.within, []string{program}, g.args)
	if r := execute(g.t, nil, command[0], command[1:]...); r.code == exitOK || !strings.Contains(r.stderr, "unknown version") {
		g.t.Errorf("the release on a finalized data directory: %+v", r)
	}
}

func TestDowngradeUntilFinalized(t *testing.T) {
	released := releasedBinary(t)
	t.Parallel()
	g := newGateway(t, "--open")
	g.program = released
	wantWords(t, execute(t, nil, binary, "upgrade", "status", "--api", g.start().api()).stderr, "runs an older release")
	g.restartAs(binary)
	g.run("volume", "create", "v", "--size", "1MiB", "--target", target)
	raw := g.overwrite(2)
	g.restartAs(released)
	g.equal(raw, "", "the downgrade")
	g.audited("v")
	g.restartAs(binary)
	g.run("upgrade", "finalize")
	g.collect("v", "--grace", "0")

	old := newGatewayOn(t, g.bucket(), smallCache)
	old.program = released
	if r := old.start().try("volume", "restore", "--from", g.bucket(), "--volume", g.show("v").UUID); r.code == exitOK {
		t.Error("the release restored a collected volume")
	}
	g.overwrite(1) // nor has it fenced the owner
	g.stop()
	g.wantRefusedBy(released)
}

// Until it is finalized, the second release reads all that this version has written: in the data
// directory, also after a crash, and in the bucket.
func TestDowngradeToSecondRelease(t *testing.T) {
	released := secondReleaseBinary(t)
	t.Parallel()
	need(t, "xz")
	_, dirty := familyContent()
	for _, kind := range []string{"standalone", "cluster"} {
		t.Run(kind, func(t *testing.T) {
			g := unpackFixture(t, baseline.Second.Path(kind+".tar.xz")).withKeyFile().start()
			g.wantFamily("upgraded", "dirty", dirty)
			f := dirty.build(g, familyContinued+`
				volume create new --size 1MiB --encrypt
				write new 50 0 8
				snapshot create new last --wait
				volume clone new@last new-child
				volume delete new --purge
				volume create deleted --size 1MiB
				volume delete deleted
				volume gc db --wait --grace 0`)
			key, _ := newMasterKey(t)
			g.putFile("keys", key+fileText(t, g.dir+"/keys"))
			g.run("key", "rotate")
			g.putFile("keys", key)
			f = f.build(g, "write secret 51 1 2")
			g.kill()
			g.program = released
			g.start().wantFamily("downgraded", "dirty", f, "db@two")
			f = f.build(g, "write new-child 52 4 8")
			g.run("drain")

			site := newFixtureGateway(t).withKeyFile()
			site.program = released
			must(t, "cp", "-r", g.dir+"/bucket", g.dir+"/keys", g.dir+"/export", g.dir+"/passphrase", g.dir+"/dirty", site.dir)
			site.restoreFamily()
			site.wantFamily("restored by the release", "dirty", f, "db@two")

			g.restartAs(binary)
			g.wantFamily("upgraded again", "dirty", f, "db@two")
			g.run("upgrade", "finalize")
			g.stop()
			g.wantRefusedBy(released)
		})
	}
}

// Until they are finalized, the third release can run both sites again after this version has
// switched over. This version also takes over from the release's handover, which names no holds.
func TestDowngradeToThirdRelease(t *testing.T) {
	released := thirdReleaseBinary(t)
	t.Parallel()
	need(t, "xz")
	_, dirty := sitesContent()
	for _, kind := range []string{"standalone", "cluster"} {
		t.Run(kind, func(t *testing.T) {
			s := unpackSites(t, kind)
			a, b := s.active.start(), s.standby.start()
			s.wantServed(a, "upgraded", dirty)
			a.run("standby", "handover")
			b.run("standby", "promote")
			f := dirty.build(b, "write churn 50 0 8\nsnapshot create churn late --retain\nvolume set churn --protect")
			for _, g := range []*gatewayProcess{a, b} {
				g.kill()
				g.program = released
				g.start()
			}
			s.wantServed(b, "downgraded", f)
			a.run("standby", "status", "--wait=60s")

			a.restartAs(binary)
			b.run("standby", "handover")
			a.run("standby", "promote")
			s.wantServed(a, "handed over by the release", f)
			a.finalizeAndCrash()
			s.wantServed(a, "finalized", f)
			a.wantUndeleted()
			a.stop()
			a.wantRefusedBy(released)
		})
	}
}

func TestUpgradeLeavesReleasesBehind(t *testing.T) {
	t.Parallel()
	for _, r := range testtier.EveryRelease()[1:] { // TestUpgradeByNewNodes covers the first
		if needsFinalizing(r) {
			t.Run(r.Version, func(t *testing.T) { leaveBehind(t, r.Binary(t), fmt.Sprint("Format level ", r.Level)) })
		}
	}
}

// A node that misses the finalization and returns with a released program stops before it
// serves anything, and works once it is upgraded again. Nor can such a node join.
func leaveBehind(t *testing.T, released, level string) {
	t.Parallel()
	asReleased := func(g *gatewayProcess) { g.program = released }
	c := startNodes(t, "file://"+t.TempDir(), 1, nil, asReleased)
	old := c.all[0]
	old.run("volume", "create", "v", "--size", "1MiB", "--target", target)
	c.join(c.add(old.bucket(), nil))
	c.join(c.add(old.bucket(), nil))
	c.vote(c.all...)
	c.inSync("v", 3)
	g := c.all[1]
	wantWords(t, g.run("upgrade", "status"), level, "Upgrade or remove") // new nodes take the cluster's level

	old.restartAs(binary)
	c.until("all nodes are ready", func() bool { return strings.Contains(g.run("upgrade", "status"), "All nodes support") })
	old.stop()
	c.until("the upgrade is finalized", func() bool { return g.try("upgrade", "finalize").code == exitOK })
	c.owner("v")
	raw := g.overwrite(1)
	old.program = released
	old.launch()
	c.until("the old program stops at the new level", func() bool { return strings.Contains(fileText(t, old.dir+"/log"), "unknown field") })
	var members api.Cluster
	g.json(&members, "cluster", "list")
	if alive := slices.DeleteFunc(members.Nodes, func(n api.ClusterNode) bool { return !n.Alive }); len(alive) != 2 {
		t.Errorf("nodes with a lease: %+v", alive)
	}
	old.kill()
	old.program = binary
	old.start()
	c.inSync("v", 3)
	old.equal(raw, "", "the upgrade")
	old.stop()
	old.wantRefusedBy(released)

	late := c.add(g.bucket(), nil, asReleased)
	c.until("a join is refused", func() bool {
		token := strings.TrimSpace(g.try("cluster", "token").stdout)
		return strings.Contains(late.try("cluster", "join", token).stderr, "needs a newer version")
	})
}

// New installations that join a released cluster take its level.
func TestUpgradeByNewNodes(t *testing.T) {
	released := releasedBinary(t)
	t.Parallel()
	asReleased := func(g *gatewayProcess) { g.program = released }
	c := startNodes(t, "file://"+t.TempDir(), 1, nil, asReleased)
	old := c.all[0]
	c.join(c.add(old.bucket(), nil))
	c.join(c.add(old.bucket(), nil))
	c.vote(c.all...)
	g := c.all[1]
	old.stop()
	c.until("the offline node is counted", func() bool { return strings.Contains(g.try("upgrade", "finalize").stderr, "upgrade or remove") })
	wantWords(t, g.run("upgrade", "status"), "Upgrade or remove")
	g.run("volume", "create", "v", "--size", "1MiB", "--target", target)
	raw := g.overwrite(1)
	if v := g.audited("v"); v.Format != 2 {
		t.Errorf("a new node wrote format %d", v.Format)
	}

	// The node is upgraded, misses the finalization, and returns with the old program.
	old.program = binary
	old.start()
	c.until("all nodes are ready", func() bool { return strings.Contains(g.run("upgrade", "status"), "All nodes support") })
	old.stop()
	c.until("the upgrade is finalized", func() bool { return g.try("upgrade", "finalize").code == exitOK })
	old.program = released
	old.launch()
	c.until("the old program stops at the new level", func() bool { return strings.Contains(fileText(t, old.dir+"/log"), "unknown field") })
	old.kill()
	old.program = binary
	old.start()
	c.inSync("v", 3)
	old.equal(raw, "", "the upgrade")
	old.stop()
	old.wantRefusedBy(released)

	late := c.add(g.bucket(), nil, asReleased)
	c.until("a join is refused", func() bool {
		token := strings.TrimSpace(g.try("cluster", "token").stdout)
		return strings.Contains(late.try("cluster", "join", token).stderr, "needs a newer version")
	})
}
