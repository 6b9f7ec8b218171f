package e2e

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// rollingUpgrade is a cluster of a released program, with a writer on its volume "crash".
type rollingUpgrade struct {
	*nodes
	t     *testing.T
	rng   *rand.Rand
	h     *oracle.History
	acked uint64
	// sameLevel is set if the release has this version's format level, so there is nothing to finalize.
	sameLevel bool
}

// needsFinalizing reports whether this version has a higher format level than a release.
func needsFinalizing(r testtier.Release) bool { return r.Level < int(meta.SupportedLevel()) }

func newRollingUpgrade(t *testing.T, prepare func(*gatewayProcess)) *rollingUpgrade {
	_, rng := crashRounds(t, 1)
	c := startNodes(t, "file://"+t.TempDir(), 3, nil, prepare)
	if !testtier.Releases.On() {
		c.rest = 100 * time.Millisecond // at full speed, the writer takes a core for the whole test
	}
	return &rollingUpgrade{nodes: c, t: t, rng: rng, h: newHistory(t, rng)}
}

// underLoad fails the test if an operation of the writer fails, or an acknowledged write is lost.
func (c *rollingUpgrade) underLoad(what string, do func()) {
	c.t.Helper()
	c.t.Log(what)
	c.acked += c.through(c.h, c.rng, do).Acknowledged
	if err := c.h.Rebase(judge(c.t, c.opener(), c.h, oracle.KeepAcked)); err != nil {
		c.t.Fatal(err)
	}
}

// rejoin starts a node and waits until all nodes, itself included, see three current replicas.
func (c *rollingUpgrade) rejoin(g *gatewayProcess) {
	c.more(50)
	g.start()
	for _, g := range c.all {
		(&nodes{t: c.t, all: []*gatewayProcess{g}}).inSync("crash", 3)
	}
}

func (c *rollingUpgrade) switchTo(g *gatewayProcess, program string) {
	if code := g.stop(); code != exitOK {
		c.t.Fatalf("exit %d", code)
	}
	g.program = program
	c.rejoin(g)
}

// upgradeNodes upgrades one node after another. In each mix of versions, every node takes a turn at
// leading, changing the configuration and being killed. Use is given a new volume in each turn.
func (c *rollingUpgrade) upgradeNodes(use func(g *gatewayProcess, volume string)) {
	for i, next := range c.all {
		c.underLoad(fmt.Sprintf("upgrade node %d", i+1), func() { c.switchTo(next, binary) })
		next.run("status", "--wait", "4m", "--ready")
		if i == len(c.all)-1 {
			break
		}
		if c.sameLevel {
			wantWords(c.t, next.run("upgrade", "status"), "is finalized")
		} else {
			next.fails(exitFailed, "upgrade or remove", "upgrade", "finalize")
		}
		for k, g := range c.all {
			if k != 2*i && !testtier.Releases.On() {
				continue // only the node whose version is in the minority takes a turn
			}
			c.underLoad(fmt.Sprintf("node %d leads, changes the configuration and is killed", k+1), func() {
				c.until("the node leads", func() bool { return g.try("cluster", "transfer", g.status().Node).code == exitOK })
				name := fmt.Sprintf("v%d-%d", i, k)
				g.run("volume", "create", name, "--size", "1MiB", "--target", target+name)
				c.inSync(name, 3)
				g.run("acl", "add", target+name, host)
				g.run("volume", "resize", name, "2MiB")
				g.run("volume", "set", name, "--flush", "object")
				use(g, name)
				g.run("lun", "unmap", target+name, "0")
				g.run("volume", "delete", name, "--purge")
				g.kill()
				c.rejoin(g)
			})
		}
	}
}

func (c *rollingUpgrade) finalize() {
	first := c.all[0]
	c.underLoad("finalize, collect, and kill the owner", func() {
		first.run("upgrade", "finalize")
		first.collect("crash", "--grace", "0")
		owner := c.owner("crash")
		owner.run("volume", "gc", "crash", "--grace", "0")
		owner.kill()
		c.rejoin(owner)
	})
}

// restore kills the cluster, which the release must then refuse, and restores "crash" on g.
func (c *rollingUpgrade) restore(released string, g *gatewayProcess) {
	for _, g := range c.all {
		g.kill()
		g.wantRefusedBy(released)
	}
	g.start().restoreCrash()
	g.verify(c.h, 0, oracle.KeepAcked)
	c.t.Logf("campaign: 3 nodes upgraded under load: %d acknowledged operations checked, 0 lost, none failed", c.acked)
}

// A cluster of the first release is upgraded node by node under load. It is then finalized, collects
// the objects of the release, and is restored from its bucket.
func TestRollingUpgrade(t *testing.T) {
	released := releasedBinary(t)
	t.Parallel()
	c := newRollingUpgrade(t, func(g *gatewayProcess) { g.program = released })
	c.create()
	c.upgradeNodes(func(*gatewayProcess, string) {})
	first := c.all[0]
	before := first.audited("crash")
	c.finalize()
	live := first.collect("crash", "--grace", "0").Storage.LiveBytes
	after := first.audited("crash")
	if before.Format != 2 || after.Format != 3 || after.Bytes >= before.Bytes || after.Bytes > live*3/2 {
		t.Errorf("%d bytes are live\nbefore: %+v\nafter: %+v", live, before, after)
	}
	t.Logf("campaign: collection took the bucket from %d to %d bytes, with %d live", before.Bytes, after.Bytes, live)
	c.restore(released, newGatewayOn(t, first.bucket(), smallCache, "--open"))
}

// The same from the second release, on an encrypted volume. Nodes of both versions take snapshots,
// clone, collect and rotate the master key, and one node is downgraded before the upgrade is finalized.
func TestRollingUpgradeFromSecondRelease(t *testing.T) {
	released := secondReleaseBinary(t)
	t.Parallel()
	keys, _ := newMasterKey(t)
	c := newRollingUpgrade(t, func(g *gatewayProcess) { g.useKeys(keys).program = released })
	first := c.all[0]
	first.run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget, "--encrypt")
	c.inSync("crash", 3)
	f := family{}.build(first, familyUploaded+"\nsnapshot create grandchild kept --wait")
	wantImages := func(g *gatewayProcess, when string) {
		g.describe() // waits for all volumes
		g.wantImages(when, f)
	}
	c.upgradeNodes(func(g *gatewayProcess, volume string) {
		wantImages(g, "before the turn of "+volume)
		f = f.build(g, strings.ReplaceAll(`
			snapshot create db,secret NAME --wait
			volume clone secret@NAME NAME-clone
			volume rollback grandchild@kept
			snapshot delete db@NAME
			volume gc secret --wait --grace 0`, "NAME", volume))
		g.run("snapshot", "create", "crash,"+volume, "group")
		g.run("snapshot", "delete", "crash@group")
		key, _ := newMasterKey(t)
		keys = key + keys
		for _, g := range c.all {
			g.putFile("keys", keys)
		}
		g.run("key", "rotate")
	})
	c.underLoad("downgrade the owner, and upgrade it again", func() {
		owner := c.owner("crash")
		c.switchTo(owner, released)
		wantImages(owner, "after a downgrade")
		c.switchTo(owner, binary)
	})
	c.finalize()
	wantImages(first, "after the finalization")
	first.run("volume", "wait", "crash", "--level", "object")

	current, _, _ := strings.Cut(keys, "\n")
	g := newGatewayOn(t, first.bucket(), smallCache, "--open").useKeys(current)
	c.restore(released, g)
	g.run("volume", "restore", "--from", g.bucket(), "--all")
	wantImages(g, "after a restore")
}

func TestRollingUpgradeFromLastRelease(t *testing.T) {
	testtier.System.Need(t, "git")
	r := testtier.LastRelease()
	upgradeSites(t, r, r.BinaryInEveryRun(t))
}

func TestRollingUpgradeFromEarlierReleases(t *testing.T) {
	t.Parallel()
	testtier.System.Need(t, "git")
	releases := testtier.EveryRelease()
	for i := 2; i < len(releases)-1; i++ { // the first two and the last have their own tests
		r := releases[i]
		program := r.Binary
		if needsFinalizing(r) && !needsFinalizing(releases[i+1]) { // so that every run raises a format level under load
			program = r.BinaryInEveryRun
		}
		t.Run(r.Version, func(t *testing.T) { upgradeSites(t, r, program(t)) })
	}
}

// upgradeSites upgrades a cluster with history, a mirror, a standby and held volumes under load. The
// standby runs the release until the cluster is upgraded, and is promoted at the end.
func upgradeSites(t *testing.T, r testtier.Release, released string) {
	t.Parallel()
	key, _ := newMasterKey(t)
	mirror := "file://" + t.TempDir()
	c := newRollingUpgrade(t, func(g *gatewayProcess) { g.configure("scrub: {read_period: 30d}").useKeys(key).program = released })
	c.sameLevel = !needsFinalizing(r)
	c.create()
	first := c.all[0]
	var before, after api.NodeConfig
	first.get(&before, "/v1/node/config")
	f := family{}.build(first, strings.ReplaceAll(sitesPast, fixtureMirror, mirror)+sitesUploaded+sitesDeleted)
	protected := first.show("protected").UUID
	first.run("volume", "delete", "retained", "--purge-after", "1s")
	first.run("volume", "delete", "protected", "--purge-after", "20s")
	first.run("volume", "set", protected, "--protect")
	first.run("mirror", "set", "offsite", "--delete-after", "0")
	standby := newGatewayOn(t, first.bucket(), smallCache, "--open").useKeys(key)
	standby.program = released
	standby.start().run("standby", "follow", first.bucket())

	c.upgradeNodes(func(g *gatewayProcess, volume string) {
		g.describe() // waits for all volumes
		f = f.build(g, strings.ReplaceAll(`
			snapshot create db NAME --retain --wait
			volume clone db NAME-clone
			volume delete NAME-clone --purge-after 1h
			volume undelete NAME-clone
			volume attach NAME-clone `+hypervisor+`
			volume detach NAME-clone --all
			volume set NAME-clone --protect
			mirror wait offsite --timeout 2m
			key status`, "NAME", volume))
		f[volume+"-clone"] = f["db"]
	})
	standby.run("standby", "status", "--wait=2m")
	c.underLoad("downgrade the owner, and upgrade it again", func() {
		owner := c.owner("crash")
		c.switchTo(owner, released)
		c.switchTo(owner, binary)
	})
	standby.restartAs(binary)
	standby.run("upgrade", "finalize")
	c.finalize()
	first.get(&after, "/v1/node/config")
	wantWords(t, after.YAML, strings.SplitAfter(before.YAML, "\n")...)
	wantWords(t, first.run("config", "show", "scrub.read_period"), "file", "30 days")
	wantWords(t, first.run("config", "set", "cost.egress_per_gib=0"), "site", "in force")
	first.describe()
	first.run("mirror", "wait", "offsite", "--verify")
	first.run("standby", "handover")
	for _, g := range c.all {
		g.kill()
		if !c.sameLevel {
			g.wantRefusedBy(released)
		}
	}
	standby.run("standby", "promote")
	standby.verify(c.h, 0, oracle.KeepAcked)
	standby.wantUndeleted()
	standby.wantImages("after the switch-over", f)
	if c.sameLevel { // a released level gains no formats, so the release still reads everything
		standby.restartAs(released)
		standby.describe() // waits for all volumes
		standby.wantImages("after a downgrade", f)
	}
}

// wasteful returns a script that leaves a sliver of live data in each object of an encrypted volume.
// A snapshot pins them at all times, so the second release cannot free their garbage.
func wasteful() (script string, distinctBytes int64) {
	const rounds, sliver, changed = 12, 32, 128 // KiB
	script = "volume create waste --size 1MiB --encrypt --compression off\n"
	for i := range rounds {
		script += fmt.Sprintf("write waste %d %d %d\nsnapshot create waste s%d --wait\n", 60+i, i*sliver, familySize>>10-i*sliver, i)
		if i > 0 {
			script += fmt.Sprintf("snapshot delete waste@s%d\n", i-1)
		}
	}
	script += fmt.Sprintf(`
		volume clone waste@s%d child
		write child 80 0 64
		snapshot create child base --wait
		volume clone child@base grandchild
		snapshot delete child@base                            # its clone still needs it
		write waste 81 512 %d
		snapshot create waste last --wait
		volume gc waste --wait --grace 0`, rounds-1, changed)
	return script, familySize + changed<<10
}

// A cluster of the second release has garbage that its snapshots and clones pin. It is upgraded under
// load and finalized, frees the garbage while they all stay, and is restored from its bucket.
func TestRollingUpgradeFreesWaste(t *testing.T) {
	released := secondReleaseBinary(t)
	t.Parallel()
	key, _ := newMasterKey(t)
	c := newRollingUpgrade(t, func(g *gatewayProcess) { g.useKeys(key).program = released })
	first := c.all[0]
	first.run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget, "--encrypt")
	c.inSync("crash", 3)
	script, distinct := wasteful()
	f := family{}.build(first, script)
	wasted := first.audited("waste").Bytes
	c.underLoad("snapshot and clone the busy volume", func() {
		first.run("snapshot", "create", "crash", "released", "--wait")
		first.run("volume", "clone", "crash@released", "crash-child")
	})
	_, frozen := first.callAPI("GET", "/v1/volumes/crash@released/image", "")
	wantImages := func(g *gatewayProcess, when string) {
		g.describe() // waits for all volumes
		g.wantImages(when, f)
		for _, name := range []string{"crash@released", "crash-child"} {
			if status, image := g.callAPI("GET", "/v1/volumes/"+name+"/image", ""); image != frozen || len(image) != 16<<20 {
				t.Errorf("%s: %s differs: %d %.200q", when, name, status, image)
			}
		}
	}

	for i, g := range c.all {
		c.underLoad(fmt.Sprintf("upgrade node %d", i+1), func() { c.switchTo(g, binary) })
	}
	c.finalize()
	c.underLoad("free the waste", func() {
		first.run("snapshot", "create", "crash", "finalized", "--wait")
		first.collect("waste", "--grace", "0")
		first.collect("crash", "--grace", "0")
	})
	left := first.audited("waste").Bytes
	t.Logf("campaign: %d bytes of distinct data took %d bytes under the release, and %d after collection", distinct, wasted, left)
	if wasted < 5*distinct || left > distinct*16/10 {
		t.Error("want more than 5 times the data before, and at most 1.6 times after")
	}
	wantImages(first, "after collection")

	f = f.build(first, `
		snapshot create waste,child finalized --wait
		volume clone waste@last late
		write late 82 16 32
		snapshot create late shared --wait
		volume rollback waste@s11
		volume flatten grandchild
		volume gc child --wait --grace 0
		volume gc waste --wait --grace 0`)
	wantImages(first, "after the release's snapshots were used")
	first.run("volume", "wait", "crash", "--level", "object")

	g := newGatewayOn(t, first.bucket(), smallCache, "--open").useKeys(key)
	c.restore(released, g)
	g.run("volume", "restore", "--from", g.bucket(), "--all")
	wantImages(g, "after a restore")
	g.run("bucket", "inspect", "--verify", g.bucket(), "--key-file", g.dir+"/keys")
}
