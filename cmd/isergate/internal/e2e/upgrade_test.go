package e2e

import (
	"os"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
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
			must(t, "tar", "-xJf", baseline.First.Path(kind+".tar.xz"), "--no-same-owner", "-C", g.dir)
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
			wantWords(t, fileText(t, g.data()+"/catalog"), "isergate-catalog 9 ")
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

func releasedBinary(t *testing.T) string {
	released := os.Getenv("ISERGATE_RELEASED_BINARY")
	if released == "" {
		t.Skip("needs ISERGATE_RELEASED_BINARY: run .ci/soak upgrade")
	}
	return released
}

func (g *gatewayProcess) restartAs(program string) {
	g.t.Helper()
	g.stop()
	g.program = program
	g.start()
}

// wantRefusedBy checks that a program does not start on the stopped gateway's data directory.
func (g *gatewayProcess) wantRefusedBy(program string) {
	g.t.Helper()
	if r := execute(g.t, nil, program, g.args...); r.code == exitOK || !strings.Contains(r.stderr, "unknown version") {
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
