package e2e

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// The dashboard shows a current, a failing and a diverged mirror, a history with and without a gap, and a standby site
// before and after a handover.
func TestDashboardRecovery(t *testing.T) {
	testtier.Long.Only(t)
	t.Parallel()
	need(t, "qemu-io")
	needBrowser(t)
	sites := map[string]*gatewayProcess{"active": newGateway(t, "--open"), "standby": newGateway(t), "damaged": newGateway(t, "--open")}
	sites["successor"], sites["new"] = newGateway(t), newGateway(t)
	for _, g := range sites {
		g.configure("dashboard: {listen: '127.0.0.1:0'}").start()
	}
	g, dir := sites["active"], t.TempDir()
	g.run("volume", "create", "crash", "--size", "128MiB", "--target", crashTarget)
	g.run("volume", "create", "idle", "--size", "1GiB")
	g.run("volume", "set", "crash", "--history", "24h")
	for i, name := range []string{"good", "lost", "restored"} {
		g.run("mirror", "add", name, dir+"/"+name)
		g.writeNoise(1 + 2*i)
		g.run("mirror", "wait", name)
		if i > 0 {
			g.run("snapshot", "create", "crash", name, "--wait")
		}
	}
	g.run("standby", "publish")
	sites["standby"].run("standby", "follow", dir+"/good")
	newGateway(t).start().run("volume", "restore", "--from", "file://"+dir+"/restored", "--volume", "crash", "--force")
	if err := os.Rename(dir+"/lost", dir+"/away"); err != nil {
		t.Fatal(err)
	}
	g.writeNoise(2)
	g.run("mirror", "wait", "good")
	loseSomeHistory(t, sites["damaged"])
	handOverIncompletely(t, sites["successor"])
	sites["new"].run("volume", "create", "db", "--size", "1MiB")
	startScript(t, "recovery.test.ts").serve(func(verb, name string) string {
		if verb == "directory" {
			return "file://" + dir + "/" + name
		}
		return strings.TrimSpace(sites[name].run("dashboard"))
	})
}

// loseSomeHistory makes volume db, whose history has a gap that a restart has not made it forget.
func loseSomeHistory(t *testing.T, g *gatewayProcess) {
	g.run("volume", "create", "db", "--size", "1MiB", "--target", target, "--flush", "object")
	g.run("volume", "set", "db", "--history", "1h")
	g.onLUN(0, "write -P 1 0 64k")
	g.onLUN(0, "write -P 2 0 64k")
	g.hideFirstData("db")
	g.fails(exitFailed, "history", "volume", "verify", "db")
	g.stop()
	g.start()
	if !poll(90*time.Second, func() bool {
		return strings.Contains(g.try("status", "--check").stderr, "bucket_damaged: The history of")
	}) {
		t.Errorf("the gap is not reported: %+v", g.try("status", "--check"))
	}
	wantWords(t, g.run("volume", "show", "db"), "1 gap")
}

// handOverIncompletely lets a site follow a handover that lacks an API token and the data of volume short.
func handOverIncompletely(t *testing.T, successor *gatewayProcess) {
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "short", "--size", "1MiB", "--target", target, "--flush", "object")
	g.run("volume", "create", "whole", "--size", "1MiB")
	g.run("token", "create", "driver", "--role", "operator")
	g.onLUN(0, "write -P 1 0 64k")
	id := g.show("short").UUID
	g.run("standby", "publish")
	g.run("standby", "handover", "--force")
	g.stop()
	b, err := objectstore.Open(t.Context(), g.bucket(), objectstore.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	log, err := b.List(t.Context(), "volumes/"+id+"/log/", "", 100)
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range log[1:] {
		g.hideObjects(o.Key)
	}
	successor.run("standby", "follow", g.bucket())
}
