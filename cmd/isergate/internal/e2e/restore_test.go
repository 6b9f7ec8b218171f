package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// inBothModes runs test with an empty gateway, once standalone and once in a cluster, and with
// another site that shares its bucket.
func inBothModes(t *testing.T, test func(t *testing.T, g, other *gatewayProcess, clustered bool)) {
	need(t, "qemu-io")
	for name, clustered := range map[string]bool{"standalone": false, "cluster": true} {
		t.Run(name, func(t *testing.T) {
			if clustered {
				testtier.System.Only(t)
			}
			t.Parallel()
			other := newGateway(t, "--open").start()
			if clustered {
				test(t, startNodes(t, other.bucket(), 3, nil, longLease).all[0], other, true)
			} else {
				test(t, newGatewayOn(t, other.bucket(), smallCache, "--open").start(), other, false)
			}
		})
	}
}

// eachBlock writes or verifies the first n blocks of LUN 0, one command each.
func (g *gatewayProcess) eachBlock(verb string, n int) {
	g.t.Helper()
	args := []string{"-f", "raw"}
	for i := range n {
		args = append(args, "-c", fmt.Sprintf("%s -P %d %d 4k", verb, i+1, i*4096))
	}
	if out := must(g.t, "qemu-io", append(args, g.url(target, 0))...); strings.Contains(out, "failed") {
		g.t.Fatal(out)
	}
}

// restoreAndMap restores volume v as LUN 0, and returns the warnings.
func (g *gatewayProcess) restoreAndMap(flags ...string) string {
	g.t.Helper()
	r := g.try(append([]string{"volume", "restore", "--from", g.bucket(), "--volume", "v"}, flags...)...)
	if r.code != exitOK {
		g.t.Fatalf("restore: exit %d\n%s", r.code, r.stderr)
	}
	g.try("target", "create", target) // it may exist
	g.run("lun", "map", target, "v")
	return r.stderr
}

func (g *gatewayProcess) unmapAndDelete(flags ...string) {
	g.t.Helper()
	g.run("lun", "unmap", target, "0")
	g.run(append([]string{"volume", "delete", "v"}, flags...)...)
}

// hideObjects removes the objects below prefix from g's bucket until putBack is called.
func (g *gatewayProcess) hideObjects(prefix string) (putBack func()) {
	ctx := g.t.Context()
	check := func(err error) {
		if err != nil {
			g.t.Fatal(err)
		}
	}
	b, err := objectstore.Open(ctx, g.bucket(), objectstore.Options{})
	check(err)
	g.t.Cleanup(func() { b.Close() })
	list, err := b.List(ctx, prefix, "", 1000)
	check(err)
	bodies := map[string][]byte{}
	for _, o := range list {
		bodies[o.Key], err = b.Get(ctx, o.Key, 1<<20)
		check(err)
		check(b.Delete(ctx, o.Key))
	}
	return func() {
		for key, body := range bodies {
			check(b.PutIfAbsent(ctx, key, body))
		}
	}
}

func TestRestoreRefusesHole(t *testing.T) {
	t.Parallel()
	inBothModes(t, func(t *testing.T, g, other *gatewayProcess, _ bool) {
		other.run("volume", "create", "v", "--size", "16MiB", "--ack", "object", "--target", target)
		other.eachBlock("write", 60)
		key := volumelog.LogKey(uuid.MustParse(other.show("v").UUID), volumelog.Position{Epoch: 1, Seq: 2})
		other.kill()
		if err := os.RemoveAll(other.data()); err != nil {
			t.Fatal(err)
		}
		refused := func() {
			for _, args := range [][]string{{"bucket", "inspect", "--verify"}, {"volume", "restore", "--volume", "v", "--from"}} {
				if r := g.try(append(args, g.bucket())...); r.code == exitOK || !strings.Contains(r.stderr, key) {
					t.Fatalf("%v: exit %d\n%s%s", args, r.code, r.stdout, r.stderr)
				}
			}
		}
		putBack := g.hideObjects(key)
		refused()
		putBack()
		g.restoreAndMap()
		g.eachBlock("read", 60)
		g.unmapAndDelete()

		g.hideObjects(key) // now in a closed epoch
		refused()
		if warnings := g.restoreAndMap("--allow-loss"); !strings.Contains(warnings, key) {
			t.Errorf("the loss is not reported: %s", warnings)
		}
		g.eachBlock("read", 1)
		must(t, "qemu-io", "-f", "raw", "-c", "read -P 0 4k 1M", g.url(target, 0))
		g.eachBlock("write", 3)
		g.run("bucket", "inspect", "--verify", g.bucket())
		other.start().restoreAndMap()
		other.eachBlock("read", 3)
	})
}

func TestRestoreKeepsPolicy(t *testing.T) {
	t.Parallel()
	inBothModes(t, func(t *testing.T, g, other *gatewayProcess, clustered bool) {
		expect := func(at *gatewayProcess, want api.Policy, warning string) {
			t.Helper()
			said := at.restoreAndMap()
			if got := at.show("v").Policy; got != want || !strings.Contains(said, warning) || warning == "" && strings.Contains(said, "policy") {
				t.Fatalf("got %+v and %q, want %+v and %q", got, said, want, warning)
			}
			at.unmapAndDelete()
		}
		g.run("volume", "create", "v", "--size", "16MiB", "--target", target)
		g.eachBlock("write", 1)
		created := g.show("v")
		g.run("volume", "set", "v", "--ack", "object", "--on-unmet", "error")
		g.unmapAndDelete()
		for _, at := range []*gatewayProcess{other, g} {
			expect(at, api.Policy{Ack: "object", Flush: "object", OnUnmet: "error"}, "")
		}
		g.hideObjects("volumes/" + created.UUID + "/settings/") // as the first release left it
		expect(g, created.Policy, "policy is unknown")
		if clustered {
			expect(other, api.Policy{Ack: "local", Flush: "local", OnUnmet: "block"}, "needs a cluster")
		}
	})
}

func TestContractOfMemoryBucket(t *testing.T) {
	t.Parallel()
	g := newGatewayOn(t, "mem:", smallCache).start()
	said := g.run("volume", "create", "v", "--size", "16MiB", "--flush", "object") + g.run("volume", "set", "v", "--ack", "object") + g.run("status")
	if strings.Contains(said, "whole gateway") || !strings.Contains(said, "lost when the gateway stops") {
		t.Error(said)
	}
}

func TestPurgeSparesRestoredVolume(t *testing.T) {
	t.Parallel()
	inBothModes(t, func(t *testing.T, g, other *gatewayProcess, _ bool) {
		g.run("volume", "create", "v", "--size", "16MiB", "--ack", "object", "--target", target)
		g.eachBlock("write", 8)
		id := g.show("v").UUID
		g.run("lun", "unmap", target, "0")
		other.restoreAndMap()
		for _, lost := range []string{"--lost=false", "--lost"} {
			if r := g.try("volume", "delete", "v", "--purge", lost); r.code == exitOK || !strings.Contains(r.stderr, "newer owner") {
				t.Fatalf("purge by the former owner: exit %d\n%s", r.code, r.stderr)
			}
		}
		other.eachBlock("read", 8)
		other.eachBlock("write", 9)

		g.run("volume", "delete", "v", "--lost")
		g.restoreAndMap()
		g.unmapAndDelete("--purge")
		if list := g.run("bucket", "inspect", g.bucket()); strings.Contains(list, id) {
			t.Errorf("a purged volume is listed:\n%s", list)
		}
		if r := g.try("volume", "restore", "--from", g.bucket(), "--volume", id); r.code == exitOK || !strings.Contains(r.stderr, "was purged") {
			t.Errorf("restore of a purged volume: exit %d\n%s", r.code, r.stderr)
		}
	})
}

// With every copy offline, a node that knows nothing of the volume's lineage does the purge.
func TestPurgeOfLostVolumes(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	other := newGateway(t, "--open").start()
	c := startNodes(t, other.bucket(), 3, nil)
	g := c.all[0]
	for _, name := range []string{"v", "own"} {
		g.run("volume", "create", name, "--size", "16MiB", "--ack", "object", "--target", target)
		g.eachBlock("write", 2)
		g.run("lun", "unmap", target, "0")
	}
	own := g.show("own").UUID
	c.inSync("v", 3)
	c.inSync("own", 3)
	// Lose both in-sync replicas, and keep a quorum of three out of five.
	c.join(c.add(other.bucket(), nil))
	c.join(c.add(other.bucket(), nil))
	c.vote(c.all...)
	g.stop()
	c.inSync("v", 2)
	c.inSync("own", 2)
	c.all[1].kill()
	c.all[2].kill()
	g.start()
	other.restoreAndMap()
	c.until("the cluster purges its own volume", func() bool { return g.try("volume", "delete", "own", "--lost", "--purge").code == exitOK })
	if r := g.try("volume", "delete", "v", "--lost", "--purge"); r.code == exitOK || !strings.Contains(r.stderr, "newer owner") {
		t.Fatalf("purge by the former owner: exit %d\n%s", r.code, r.stderr)
	}
	other.eachBlock("read", 2)
	if list := g.run("bucket", "inspect", g.bucket()); strings.Contains(list, own) {
		t.Errorf("a purged volume is listed:\n%s", list)
	}
}

func TestIdleVolumeLearnsOfRestoreElsewhere(t *testing.T) {
	t.Parallel()
	inBothModes(t, func(t *testing.T, g, other *gatewayProcess, clustered bool) {
		all := []string{"volume", "restore", "--all", "--from", g.bucket()}
		fails := func(want string, command []string) {
			t.Helper()
			if r := g.try(command...); r.code != exitFailed || !strings.Contains(r.stderr, want) {
				t.Errorf("isergate %q: want %q in %+v", command, want, r)
			}
		}
		for name, command := range map[string][]string{
			"a": all, "d": {"drain"}, "v": {"volume", "verify", "v"}, "w": {"volume", "wait", "w", "--level", "object"},
		} {
			if clustered && name == "d" {
				continue // another node may own the volume
			}
			g.run("volume", "create", name, "--size", "8M")
			g.run("volume", "wait", name, "--level", "object")
			if clustered { // a fenced owner cannot supply a new replica, so the volume would fail over
				(&nodes{t: t, all: []*gatewayProcess{g}}).inSync(name, 3)
			}
			g.run(command...)
			other.run("volume", "restore", "--from", g.bucket(), "--volume", name)
			fails("newer owner", command)
			if state := g.show(name).State; state != "fenced" {
				t.Errorf("%s after %q", state, command)
			}
			fails("isergate volume delete "+name, all)
			g.run("volume", "delete", name)
			g.run(all...)
			g.run(command...)
		}
	})
}

func TestRestoreMistakesAreExplained(t *testing.T) {
	t.Parallel()
	g := newGateway(t).start()
	g.fails(exitUsage, "use --volume", "volume", "restore", "--all", "--allow-loss", "--from", g.bucket())
	g.fails(exitFailed, "FORMAT", "bucket", "inspect", "file://"+g.dir)
}
