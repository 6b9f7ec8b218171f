package e2e

import (
	"os"
	"strings"
	"testing"
)

// The dashboard shows a current, a failing and a diverged mirror, a history, and a standby site.
func TestDashboardRecovery(t *testing.T) {
	if os.Getenv("ISERGATE_LONG") != "1" {
		t.Skip("only with ISERGATE_LONG=1")
	}
	t.Parallel()
	need(t, "qemu-io")
	needBrowser(t)
	sites := map[string]*gatewayProcess{"active": newGateway(t, "--open"), "standby": newGateway(t)}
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
	newGateway(t).start().run("volume", "restore", "--from", "file://"+dir+"/restored", "--volume", "crash")
	if err := os.Rename(dir+"/lost", dir+"/away"); err != nil {
		t.Fatal(err)
	}
	g.writeNoise(2)
	g.run("mirror", "wait", "good")
	startScript(t, "recovery.test.ts").serve(func(_, site string) string { return strings.TrimSpace(sites[site].run("dashboard")) })
}
