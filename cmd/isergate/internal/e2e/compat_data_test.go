package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
)

// A fixture is the data directory and bucket of a gateway of the first release, killed with dirty data.
// Its volume is mapped behind CHAP and has a persistent reservation.
const (
	// The catalogue stores the bucket's URL. This one is valid wherever the fixture is unpacked.
	fixtureBucket = "file:///proc/self/cwd/bucket"
	fixtureSecret = "fixture-secret-1"
	fixtureHolder = "iqn.2026-11.com.example:holder"
)

// fixtureWrites returns the qemu-io arguments for the writes that are in a fixture's bucket, and for
// those that are only in its journal. There are enough objects for a checkpoint and a log after it.
func fixtureWrites() (uploaded, dirty []string) {
	for i := range 270 {
		uploaded = append(uploaded, "-c", fmt.Sprintf("write -P %d %d 1k", 1+i%255, i*1536))
	}
	return append(uploaded, "-c", "write -P 7 1M 200k", "-c", "write -z -u 64k 64k"),
		[]string{"-c", "write -P 8 512 8k", "-c", "write -z -u 1088k 64k", "-c", "write -P 9 3M 100k"}
}

func newFixtureGateway(t *testing.T) *gatewayProcess {
	settings := strings.NewReplacer("journal: 256MiB", "journal: 128MiB", "object_age: 200ms", "object_age: 10m", "unmet_after: 2s", "unmet_after: 10s")
	g := newGatewayOn(t, fixtureBucket, settings.Replace(roomyCache), "--cluster-listen", freeAddress(t))
	g.within = []string{"env", "-C", g.dir}
	g.fixPortal()
	return g
}

func mapFixture(g *gatewayProcess) {
	secret := filepath.Join(g.dir, "secret")
	if err := os.WriteFile(secret, []byte(fixtureSecret), 0o600); err != nil {
		g.t.Fatal(err)
	}
	g.run("target", "create", target)
	g.run("lun", "map", target, "v")
	g.run("acl", "add", target, host, "--chap-user", "u", "--chap-secret-file", secret)
	g.run("acl", "add", target, fixtureHolder)
}

// fixtureLUN returns QEMU's arguments for the fixture's LUN.
func fixtureLUN(g *gatewayProcess, secret string) []string {
	return []string{"--object", "secret,id=s,data=" + secret, "--image-opts", g.imageOptions(target, 0, ",initiator-name="+host+",user=u,password-secret=s")}
}

func recordFixture(t *testing.T, archive string, clustered bool) {
	uploaded, dirty := fixtureWrites()
	g := newFixtureGateway(t).start()
	if clustered {
		g.run("cluster", "init")
	}
	g.run("volume", "create", "v", "--size", "4MiB", "--ack", "object", "--flush", "object")
	mapFixture(g)
	must(t, "qemu-io", append(uploaded, fixtureLUN(g, fixtureSecret)...)...)
	g.run("volume", "set", "v", "--ack", "local", "--flush", "local", "--on-unmet", "error")
	must(t, "qemu-io", append(dirty, fixtureLUN(g, fixtureSecret)...)...)
	const register, reserve, writeExclusive = 0, 1, 1
	holder := g.path(target, fixtureHolder)
	holder.reserveOut(register, 0, 0, 0xA, 0)
	holder.reserveOut(reserve, writeExclusive, 0xA, 0, 0)
	g.kill()
	g.pack(archive, "data", "bucket")
}

func (g *gatewayProcess) pack(archive string, parts ...string) {
	must(g.t, "tar", append([]string{"-cJf", archive, "--sparse", "--numeric-owner", "-C", g.dir}, parts...)...)
}

// unpackFixture prepares a gateway on parts of a fixture, or on all of it.
func unpackFixture(t *testing.T, archive string, parts ...string) *gatewayProcess {
	g := newFixtureGateway(t)
	must(t, "tar", append([]string{"-xf", archive, "--no-same-owner", "-C", g.dir}, parts...)...)
	return g
}

// The data directories and buckets of the first release open with all their data and settings.
func TestCompatStoredData(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io", "qemu-img", "xz")
	uploaded, dirty := fixtureWrites()
	// holds compares the whole LUN with a file that received the same writes.
	holds := func(g *gatewayProcess, writes ...[]string) {
		g.t.Helper()
		model := filepath.Join(g.dir, "model")
		must(g.t, "qemu-img", "create", "-f", "raw", model, "4M")
		for _, w := range writes {
			must(g.t, "qemu-io", append([]string{"-f", "raw", "-t", "unsafe", model}, w...)...)
		}
		g.until("the volume is available", func() error {
			if v := g.show("v"); v.State != "available" {
				return fmt.Errorf("it is %s", v.State)
			}
			return nil
		})
		must(g.t, "qemu-img", append([]string{"compare", "driver=file,filename=" + model}, fixtureLUN(g, fixtureSecret)...)...)
	}
	restore := func(g *gatewayProcess) {
		g.run("volume", "restore", "--from", g.bucket(), "--volume", "v")
		mapFixture(g)
	}
	for _, kind := range []string{"standalone", "cluster"} {
		archive := baseline.First.Path(kind + ".tar.xz")
		if baseline.First.Recording() {
			recordFixture(t, archive, kind == "cluster")
		}
		t.Run(kind+"/bucket alone", func(t *testing.T) {
			g := unpackFixture(t, archive, "bucket").start()
			restore(g)
			holds(g, uploaded)
		})
		t.Run(kind+"/data directory", func(t *testing.T) {
			g := unpackFixture(t, archive).start()
			holds(g, uploaded, dirty)
			if v := g.show("v"); v.Generation != 1 || v.Policy.Ack != "local" || v.Policy.OnUnmet != "error" {
				t.Errorf("the generation or policy changed: %+v", v)
			}
			if execute(t, nil, "qemu-img", append([]string{"info"}, fixtureLUN(g, "another-secret-2")...)...).code == 0 {
				t.Error("a wrong CHAP secret was accepted")
			}
			more := []string{"-c", "write -P 10 4k 64k"}
			write := append(fixtureLUN(g, fixtureSecret), more...)
			if execute(t, nil, "qemu-io", write...).code == 0 {
				t.Error("a write succeeded despite another initiator's reservation")
			}

			// A log that the release began and this version continued is complete too.
			g.run("volume", "unreserve", "v")
			must(t, "qemu-io", write...)
			g.run("drain")
			g.kill()
			g.lose(".")
			restore(g.start())
			holds(g, uploaded, dirty, more)
		})
	}
}
