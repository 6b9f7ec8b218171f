package e2e

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/s3test"
)

// onBothSites runs a test on one gateway and on three. In the cluster, g and peer are different
// nodes, and a volume is first owned by the node that creates it.
func onBothSites(t *testing.T, test func(t *testing.T, g, peer *gatewayProcess)) {
	t.Parallel()
	need(t, "qemu-io")
	t.Run("standalone", func(t *testing.T) {
		t.Parallel()
		g := newGateway(t, "--open").start()
		test(t, g, g)
	})
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		c := startNodes(t, "file://"+t.TempDir()+"/bucket", 3, nil)
		test(t, c.all[0], c.all[1])
	})
}

// onLUN runs commands of qemu-io. It opens the LUN read-only if the first one is a read.
func (g *gatewayProcess) onLUN(lun int, commands ...string) {
	g.t.Helper()
	g.openLUN(target, uint16(lun), "").Session().Kill() // waits until this node has the LUN
	args := []string{"-f", "raw", g.url(target, lun)}
	if strings.HasPrefix(commands[0], "read") {
		args = append(args, "-r")
	}
	for _, c := range commands {
		args = append(args, "-c", c)
	}
	must(g.t, "qemu-io", args...)
}

func (g *gatewayProcess) snapshots(volume string) (all []api.Snapshot) {
	g.t.Helper()
	g.awaitState(volume, "available")
	g.json(&all, "snapshot", "list", volume)
	return all
}

func (g *gatewayProcess) wantNAA(lun uint16, naa string) {
	g.t.Helper()
	page, err := g.openLUN(target, lun, "").InquiryPage(g.t.Context(), 0x83)
	if len(naa) != 32 || !strings.Contains(hex.EncodeToString(page), naa) {
		g.t.Errorf("LUN %d lacks the NAA %q: %x, %v", lun, naa, page, err)
	}
}

func TestSnapshotsAndClones(t *testing.T) {
	onBothSites(t, func(t *testing.T, g, peer *gatewayProcess) {
		g.run("volume", "create", "db", "--size", "4MiB", "--target", target, "--compression", "off", "--on-unmet", "error")
		peer.onLUN(0, "write -P 1 0 1M")
		wantWords(t, peer.run("snapshot", "create", "db", "one", "--wait"), "level object")
		peer.onLUN(0, "write -P 2 4k 8k", "discard 512k 512k")
		peer.run("snapshot", "create", "db@two")
		if got := strings.Fields(peer.run("snapshot", "diff", "db", "one", "two")); strings.Join(got[3:], " ") != "4096 8192 data 524288 524288 zero" {
			t.Errorf("diff: %q", got)
		}

		peer.run("lun", "map", target, "db@one")
		peer.run("volume", "clone", "db@one", "vm", "--size", "8MiB", "--target", target)
		peer.onLUN(2, "write -P 3 6M 4k", "read -P 1 0 1M")
		db, one, vm := peer.show("db"), peer.snapshots("db")[0], peer.show("vm")
		if db.NAA == one.NAA || db.NAA == vm.NAA || one.NAA == vm.NAA || vm.Policy != db.Policy || !slices.Equal(one.Clones, []string{"vm"}) {
			t.Errorf("%+v\n%+v\n%+v", db, one, vm)
		}
		for _, node := range []*gatewayProcess{g, peer} {
			node.onLUN(1, "read -P 1 0 1M", "read -P 0 1M 3M")
			node.wantNAA(1, one.NAA)
			node.wantNAA(2, vm.NAA)
		}
		if err := peer.openLUN(target, 1, "").Write(t.Context(), 0, make([]byte, 512), false); err == nil {
			t.Error("a snapshot accepts a write")
		}
		if image := peer.run("volume", "export", "db@one", "-"); image != strings.Repeat("\x01", 1<<20)+strings.Repeat("\x00", 3<<20) {
			t.Error("the export differs from the snapshot")
		}
		wantWords(t, peer.run("volume", "show", "vm"), "Origin", "db@one")
		wantWords(t, peer.run("bucket", "inspect", g.bucket()), "ORIGIN", "db@two")
		wantWords(t, execute(t, []string{"ISERGATE_API=" + peer.api()}, binary, "__complete", "volume", "clone", "db@").stdout, "db@one", "db@two")
		wantWords(t, peer.try("volume", "export", "db@one", peer.dir+"/out.qcow2").stderr, "qemu-img convert")
		snapshotMistakes(peer)

		rollBackAndForth(peer)
		wantWords(t, peer.run("audit"), "createGroupSnapshot", "cloneVolume", "rollbackVolume")
		wantWords(t, peer.run("cluster", "events"), "snapshot db@one was created", "cloned from db@one", "rolled back")
		outliveParent(t, peer)
	})
}

func snapshotMistakes(g *gatewayProcess) {
	for command, text := range map[string]string{
		"snapshot create db one":                           "already exists",
		"snapshot create vm,db one":                        "db@one already exists",
		"snapshot create vm,typo s":                        "no volume",
		"snapshot delete db@typo":                          "no such snapshot",
		"snapshot delete db@one":                           "lun unmap " + target + " 1",
		"snapshot diff db typo two":                        "no such snapshot",
		"snapshot schedule delete typo":                    "no schedule",
		"volume delete db@two --purge":                     "isergate snapshot delete",
		"volume rollback db@one":                           "lun unmap " + target + " 0",
		"volume clone db@two vm":                           "already exists",
		"volume flatten db":                                "not a clone",
		"volume export db@typo -":                          "no such snapshot",
		"lun map " + target + " db@one":                    "already",
		"volume clone db@two x --lun 0 --target " + target: "in use",
	} {
		g.fails(exitFailed, text, strings.Fields(command)...)
	}
	for command, text := range map[string]string{
		"snapshot create db a/b":                            "invalid snapshot name",
		"snapshot create db,db s":                           "twice",
		"snapshot delete db":                                "VOLUME@SNAPSHOT",
		"snapshot diff db@one vm@two":                       "same volume",
		"volume clone db@two x --size 1MiB":                 "at least",
		"lun map " + target + " db@":                        "VOLUME@SNAPSHOT",
		"lun map " + target + " db --from " + g.bucket():    "VOLUME@SNAPSHOT",
		"snapshot schedule create db h --every 1h --keep 0": "cannot keep",
		"snapshot schedule create db h --every 0s --keep 1": "invalid interval",
	} {
		g.fails(exitUsage, text, strings.Fields(command)...)
	}
	if db, vm := g.show("db").Snapshots, g.show("vm").Snapshots; db.Count != 2 || db.Clones != 1 || vm.Count != 0 {
		g.t.Errorf("refused commands have left %+v and %+v", db, vm)
	}
}

func rollBackAndForth(g *gatewayProcess) {
	for i, snapshot := range []string{"db@one", "db@two"} {
		g.onLUN(0, "write -P 9 0 2M")
		g.run("lun", "unmap", target, "0")
		g.run("volume", "rollback", snapshot)
		g.run("lun", "map", target, "db")
		g.onLUN(0, fmt.Sprintf("read -P %d 4k 8k", i+1), "read -P 0 1M 1M")
	}
}

// outliveParent purges the parent, and reads its clones at a site with an empty cache.
func outliveParent(t *testing.T, g *gatewayProcess) {
	g.run("volume", "clone", "db@two", "flat")
	g.run("snapshot", "delete", "db@two")
	wantWords(t, g.run("snapshot", "list"), "db@two (deleted)")
	g.run("volume", "flatten", "flat")
	wantWords(t, g.run("operations"), "flatten")
	if left := g.snapshots("db"); len(left) != 1 || g.show("flat").Origin != nil {
		t.Errorf("after the flatten: %+v", left)
	}
	g.run("lun", "unmap", target, "0")
	g.fails(exitFailed, "db@one is mapped", "volume", "delete", "db", "--purge")
	g.run("lun", "unmap", target, "1")
	wantWords(t, g.run("volume", "delete", "db", "--purge"), "its clones need")
	g.run("volume", "wait", "vm", "--level", "object")

	site := newGatewayOn(t, g.bucket(), smallCache, "--open").start()
	site.run("volume", "restore", "--from", g.bucket(), "--all")
	site.run("target", "create", target)
	for i, name := range []string{"vm", "flat"} {
		if policy := site.show(name).Policy; policy.OnUnmet != "error" {
			t.Errorf("%s was restored with %+v", name, policy)
		}
		site.run("lun", "map", target, name)
		site.onLUN(0, fmt.Sprintf("read -P %d 4k 8k", i+1), "read -P 1 12k 500k")
		site.run("lun", "unmap", target, "0")
		site.run("volume", "delete", name, "--purge")
	}
	_ = filepath.WalkDir(strings.TrimPrefix(g.bucket(), "file://"), func(path string, _ fs.DirEntry, _ error) error {
		if object, _ := os.ReadFile(path); bytes.Contains(object, bytes.Repeat([]byte{1}, 512)) {
			t.Errorf("%s outlives the last clone", path)
		}
		return nil
	})
}

// A writer puts each number on volume a and then on b. In a consistent group, a is level with b
// or one ahead.
func TestGroupSnapshotKeepsWriteOrder(t *testing.T) {
	onBothSites(t, func(t *testing.T, g, peer *gatewayProcess) {
		g.run("volume", "create", "a", "--size", "1MiB", "--target", target, "--ack", "memory")
		peer.run("volume", "create", "b", "--size", "1MiB", "--target", target, "--ack", "memory")
		if g != peer && peer.show("a").Owner == peer.show("b").Owner {
			t.Fatal("the volumes have the same owner")
		}
		luns := []*initiator.LUN{g.openLUN(target, 0, ""), peer.openLUN(target, 1, "")}
		var writer, takers errgroup.Group
		var stop atomic.Bool
		writer.Go(func() (err error) {
			for i := 0; err == nil && !stop.Load(); i++ {
				err = luns[i%2].Write(t.Context(), 0, fmt.Appendf(nil, "%0512d", i/2+1), false)
			}
			return err
		})
		const groups = 12
		takers.SetLimit(2) // they compete for the holds
		for i := range groups {
			takers.Go(func() error {
				if r := []*gatewayProcess{g, peer}[i%2].try("snapshot", "create", "a,b", fmt.Sprint("s", i)); r.code != exitOK {
					return errors.New(r.stderr)
				}
				return nil
			})
		}
		err := takers.Wait()
		stop.Store(true)
		if err = errors.Join(err, writer.Wait()); err != nil {
			t.Fatal(err)
		}
		seen := map[int]bool{}
		for i := range groups {
			a, _ := strconv.Atoi(g.run("volume", "export", fmt.Sprint("a@s", i), "-")[:512])
			b, _ := strconv.Atoi(g.run("volume", "export", fmt.Sprint("b@s", i), "-")[:512])
			if seen[a] = true; a != b && a != b+1 {
				t.Errorf("group %d has write %d on a and %d on b", i, a, b)
			}
		}
		if len(seen) < 2 {
			t.Error("nothing was written between the snapshots")
		}
	})
}

// awaitRotation waits until the schedule "auto" has replaced both snapshots that it keeps.
func (g *gatewayProcess) awaitRotation(volume, manual string) {
	g.t.Helper()
	since := time.Now()
	g.until("the schedule rotates its snapshots", func() error {
		var all []api.Snapshot
		_, reply := g.callAPI("GET", "/v1/volumes/"+volume+"/snapshots", "")
		if json.Unmarshal([]byte(reply), &all) != nil || len(all) != 3 || all[0].Name != manual || all[1].Schedule != "auto" || all[1].Created.Before(since) {
			return errors.New(reply)
		}
		return nil
	})
}

func TestSnapshotsSurviveOutageAndCrash(t *testing.T) {
	onBothSites(t, func(t *testing.T, g, peer *gatewayProcess) {
		g.run("volume", "create", "db", "--size", "1MiB", "--target", target)
		peer.onLUN(0, "write -P 1 0 64k")
		level := "local"
		if g != peer {
			level = "quorum"
			(&nodes{t: t, all: []*gatewayProcess{g}}).inSync("db", 3)
		}
		dir := strings.TrimPrefix(g.bucket(), "file://")
		must(t, "mv", dir, dir+".away")
		wantWords(t, peer.run("snapshot", "create", "db", "auto-manual"), "level "+level)
		peer.onLUN(0, "write -P 2 0 64k")
		wantWords(t, peer.try("snapshot", "wait", "db@auto-manual", "--timeout", "50ms").stderr, "not in the bucket yet")
		wantWords(t, peer.try("volume", "clone", "db@auto-manual", "vm").stderr, "bucket unreachable")
		peer.run("snapshot", "schedule", "create", "db", "auto", "--every", "1s", "--keep", "2")
		peer.fails(exitFailed, "--replace", "snapshot", "schedule", "create", "db", "auto", "--every", "1s", "--keep", "1")
		peer.awaitRotation("db", "auto-manual")
		if got := g.metric(`isergate_snapshot_schedule_failing{schedule="auto"}`); got != "0" || g.metric(`isergate_volume_snapshots{volume="db"}`) < "3" {
			t.Errorf("the owner lacks the metrics: %q", got)
		}

		if g.kill(); g == peer {
			g.start()
		}
		peer.awaitRotation("db", "auto-manual")
		must(t, "mv", "-T", dir+".away", dir)
		peer.run("snapshot", "wait", "db@auto-manual")
		peer.run("lun", "unmap", target, "0")
		peer.run("volume", "rollback", "db@auto-manual")
		peer.run("lun", "map", target, "db")
		peer.onLUN(0, "read -P 1 0 64k")
		peer.run("lun", "unmap", target, "0")
		peer.run("volume", "delete", "db")
		if list := peer.run("snapshot", "schedule", "list"); strings.Contains(list, "auto") {
			t.Errorf("a deleted volume keeps its schedule:\n%s", list)
		}
	})
}

func TestSnapshotConfigurationMoves(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "db", "--size", "1MiB", "--target", target, "--block-size", "4K")
	g.onLUN(0, "write -P 1 0 64k")
	for _, name := range []string{"db@kept", "db@gone"} {
		g.run("snapshot", "create", name)
		g.run("lun", "map", target, name)
	}
	g.onLUN(0, "write -P 2 0 64k")
	g.run("snapshot", "schedule", "create", "db", "auto", "--every", "1s", "--keep", "1")
	export := g.putFile("export.json", g.run("config", "export"))
	g.run("lun", "unmap", target, "2")
	g.run("snapshot", "delete", "db@gone")
	g.run("snapshot", "schedule", "create", "db", "auto", "--every", "1s", "--keep", "2", "--replace")
	g.awaitRotation("db", "kept")
	g.run("snapshot", "schedule", "delete", "auto")
	if all := g.snapshots("db"); len(all) > 3 { // the last run did not prune
		g.run("snapshot", "delete", "db", all[1].UUID)
	}
	g.run("drain")
	g.kill()

	site := newGatewayOn(t, g.bucket(), smallCache, "--open", "--cluster-listen", freeAddress(t))
	site.fixPortal()
	site.start().run("volume", "restore", "--from", g.bucket(), "--all")
	site.fails(exitFailed, "db@gone", "config", "import", export)
	wantWords(t, site.try("config", "import", export, "--skip-missing").stderr, "keeps 2 snapshots instead of 1")
	site.onLUN(1, "read -P 1 0 64k")
	site.run("cluster", "init")
	site.awaitRotation("db", "kept")
	site.onLUN(1, "read -P 1 0 64k")
	site.onLUN(0, "read -P 2 0 64k")
}

// The drill site reads an encrypted clone in production's bucket, through a proxy that reports writes.
func TestRecoveryDrill(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	store := s3test.New(t, s3test.Versitygw)
	key, _ := newMasterKey(t)
	live := newGatewayOnServer(t, store, "--open").useKeys(key).start()
	live.run("volume", "create", "golden", "--size", "1MiB", "--target", target, "--lun", "1", "--encrypt", "--ack", "object")
	live.onLUN(1, "write -P 1 0 32k")
	live.run("snapshot", "create", "golden@base")
	live.run("volume", "clone", "golden@base", "db", "--target", target)
	live.onLUN(0, "write -P 1 32k 32k")
	live.run("snapshot", "create", "db", "nightly", "--wait")
	before := live.show("db")

	endpoint, _ := url.Parse(store.Endpoint)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			t.Errorf("the drill sent %s %s", r.Method, r.URL)
		}
		httputil.NewSingleHostReverseProxy(endpoint).ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	location, _ := objectstore.ParseURL(live.bucket())
	location.Endpoint = proxy.URL
	from := location.String()

	g := newGateway(t, "--open", "--cluster-listen", freeAddress(t))
	g.env = store.Env()
	g.fixPortal()
	g.start().run("target", "create", target)
	g.fails(exitFailed, "is encrypted", "lun", "map", target, "db@nightly", "--from", from)
	g.kill()
	g.useKeys(key).start().fails(exitFailed, "no snapshot", "lun", "map", target, "db@typo", "--from", from)
	g.run("lun", "map", target, "db@nightly", "--from", from)
	g.onLUN(0, "read -P 1 0 64k")

	live.onLUN(0, "write -P 2 0 64k")
	live.collect("db", "--grace", "0")
	g.run("cluster", "init")
	c := &nodes{t: t, all: []*gatewayProcess{g}}
	c.join(c.add(g.bucket(), nil, func(n *gatewayProcess) { n.useKeys(key).env = store.Env() }))
	export := g.putFile("export.json", g.run("config", "export"))
	g.run("lun", "unmap", target, "0")
	wantWords(t, c.all[1].run("config", "import", export), "db@nightly --lun 0 --from")
	c.all[1].onLUN(0, "read -P 1 0 64k")

	live.onLUN(0, "write -P 3 0 64k")
	if after := live.show("db"); after.State != "available" || after.Epoch != before.Epoch {
		t.Errorf("the drill has disturbed the owner: %+v", after)
	}
}

func TestDamagedSnapshotIsRefused(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "db", "--size", "1MiB", "--target", target)
	g.onLUN(0, "write -P 1 0 64k")
	g.run("snapshot", "create", "db", "s", "--wait")
	g.onLUN(0, "write -P 2 0 64k")
	g.run("lun", "unmap", target, "0")
	g.hideObjects("volumes/" + g.show("db").UUID + "/snapshot/")
	for _, command := range []string{"volume verify db", "volume rollback db@s", "volume clone db@s vm", "lun map " + target + " db@s"} {
		if r := g.try(strings.Fields(command)...); r.code != exitFailed || !strings.Contains(r.stderr, "snapshot") {
			t.Errorf("%s: %+v", command, r)
		}
	}
	g.run("lun", "map", target, "db", "--lun", "0")
	g.onLUN(0, "read -P 2 0 64k")
	g.run("snapshot", "delete", "db@s")
}
