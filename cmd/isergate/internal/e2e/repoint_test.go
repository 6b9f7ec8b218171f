package e2e

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// writeOps performs a few writes of a history on LUN 0.
func (g *gatewayProcess) writeOps(h *oracle.History) {
	g.t.Helper()
	seed, _ := h.Counts()
	if _, err := oracle.Run(g.t.Context(), g.opener(crashTarget, 0), oracle.Options{History: h, Operations: 20, MaxBlocks: 4, Seed: seed}); err != nil {
		g.t.Fatal(err)
	}
}

func wantWords(t *testing.T, text string, words ...string) {
	t.Helper()
	for _, w := range words {
		if !strings.Contains(text, w) {
			t.Errorf("missing %q in:\n%s", w, text)
		}
	}
}

// The bucket moves and --bucket follows it. The gateway reports the dead bucket that the volume
// still uses, and repoint brings the backlog to the new one.
func TestRepointAfterTheBucketMoved(t *testing.T) {
	t.Parallel()
	g, h := newGateway(t, "--open").start(), newHistory(t, rand.New(rand.NewPCG(1, 1)))
	g.run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget)
	g.writeOps(h)
	g.run("drain")
	g.stop()
	from, to := g.bucket(), "file://"+g.dir+"/new"
	must(t, "mv", g.dir+"/bucket", g.dir+"/new")
	g.args[slices.Index(g.args, from)] = to
	g.start().writeOps(h)

	wantWords(t, g.run("status", "--details"), "Other bucket", "unreachable since", "bucket_mismatch", "set bucket.url")
	for name, want := range map[string]string{
		"isergate_object_store_up": "0", `isergate_bucket_up{bucket="` + from + `"}`: "0", `isergate_bucket_up{bucket="` + to + `"}`: "1",
	} {
		if got := g.metric(name); got != want {
			t.Errorf("%s is %q, want %s", name, got, want)
		}
	}

	repoint := func(from, to string) []string { return []string{"bucket", "repoint", "--from", from, "--to", to} }
	g.fails(exitUsage, "same bucket", repoint(to, to+"/")...)
	g.fails(exitUsage, "mem:", repoint(from, "mem:")...)
	g.fails(exitFailed, "no bucket at", repoint(from, to+"-typo")...)
	g.fails(exitFailed, "no volume uses", repoint(from+"-typo", to)...)
	objects, _ := filepath.Glob(g.dir + "/new/objects/volumes/*/log/*/*")
	last := objects[len(objects)-1]
	must(t, "mv", last, g.dir+"/aside")
	wantWords(t, g.try(repoint(from, to)...).stderr, strings.TrimSuffix(strings.TrimPrefix(last, g.dir+"/new/objects/"), "=")+" is missing")
	must(t, "mv", g.dir+"/aside", last)

	var done api.Repointed
	g.json(&done, append(repoint(from, to), "--verify")...)
	if !slices.Equal(done.Volumes, []string{"crash"}) || done.BacklogBytes == 0 || g.metric("isergate_object_store_up") != "1" {
		t.Errorf("%+v\n%s", done, g.run("status"))
	}
	g.kill()
	g.start().run("drain")
	g.kill()
	must(t, "rm", "-r", g.data())
	g.start().run("volume", "restore", "--from", to, "--volume", "crash")
	g.run("target", "create", crashTarget)
	g.run("lun", "map", crashTarget, "crash")
	g.verify(h, 0, oracle.KeepAcked)
}

func TestMovedDataDirectoryKeepsItsDefaultBucket(t *testing.T) {
	t.Parallel()
	g, h := newGateway(t, "--open", "--cluster-listen", freeAddress(t)), newHistory(t, rand.New(rand.NewPCG(2, 2)))
	g.fixPortal()
	flag := slices.Index(g.args, "--bucket")
	g.args = slices.Delete(g.args, flag, flag+2)
	g.start().run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget)
	for _, how := range []string{"moved after the first release", "copied", "moved in a cluster"} {
		if how == "moved in a cluster" {
			g.run("cluster", "init")
		}
		g.writeOps(h)
		g.run("drain")
		g.stop()
		old := g.data()
		g.dir += "/m"
		must(t, "mkdir", g.dir)
		must(t, "mv", old, g.data())
		switch how {
		case "moved after the first release":
			must(t, "rm", "-f", g.data()+"/last-path")
		case "copied":
			if err := os.CopyFS(old+"/bucket", os.DirFS(g.data()+"/bucket")); err != nil {
				t.Fatal(err)
			}
		}
		g.args[slices.Index(g.args, old)] = g.data()
		var v api.Volume
		if g.start().json(&v, "volume", "show", "crash"); v.Bucket != "file://"+g.data()+"/bucket" {
			t.Fatalf("%s: the volume uses %s", how, v.Bucket)
		}
		g.verify(h, 0, oracle.KeepAcked)
	}
}

// unmapAndDiscard writes at the owner while the bucket is gone, then unmaps and deletes through g.
func unmapAndDiscard(t *testing.T, g, owner *gatewayProcess, bucketDir string) {
	owner.run("volume", "wait", "crash", "--level", "object")
	must(t, "mv", bucketDir, bucketDir+".gone")
	lun, logout, err := owner.dial(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	defer logout()
	if err := lun.Write(t.Context(), 0, slices.Repeat([]byte{1, 2, 3, 4}, 1<<18), false); err != nil {
		t.Fatal(err)
	}
	wantWords(t, g.try("lun", "unmap", crashTarget, "0").stderr, "may be in use", "iqn.")
	wantWords(t, g.run("events"), "lun_unmapped_in_use")
	wantWords(t, g.run("volume", "delete", "crash", "--lost"), "Discarded 1", "MiB not yet uploaded")
	wantWords(t, owner.run("events"), "MiB not yet uploaded")
}

func TestUnmapAndDeleteStateTheirCost(t *testing.T) {
	t.Parallel()
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget)
	unmapAndDiscard(t, g, g, g.dir+"/bucket")
}

// One cluster serves all steps, because forming it takes longer than they do.
func TestClusterRepointsAndRotatesUnderLoad(t *testing.T) {
	t.Parallel()
	dir, rng := t.TempDir(), rand.New(rand.NewPCG(3, 3))
	c, h := startNodes(t, "file://"+dir+"/old", 3, nil), newHistory(t, rng)
	c.depth = 2
	c.create()
	first := c.owner("crash")
	besides := func(g *gatewayProcess) *gatewayProcess {
		return c.all[slices.IndexFunc(c.all, func(x *gatewayProcess) bool { return x != g && x.cmd != nil })]
	}
	first.writeOps(h)
	first.run("drain")
	must(t, "cp", "-a", dir+"/old", dir+"/new")
	besides(first).run("cluster", "rotate-authority")
	wantWords(t, besides(first).run("events"), "authority_rotation_started")
	c.through(h, rng, func() {
		first.run("volume", "wait", "crash", "--level", "object")
		var done api.Repointed
		if besides(first).json(&done, "bucket", "repoint", "--from", "file://"+dir+"/old", "--to", "file://"+dir+"/new"); done.ObjectsCopied == 0 {
			t.Errorf("the stale copy was not caught up: %+v", done)
		}
		must(t, "rm", "-r", dir+"/old")
	})
	c.until("the rotation completes", func() bool { return !strings.Contains(first.run("cluster", "list"), "rotation") })
	expiry, _ := strconv.ParseFloat(first.metric("isergate_cluster_certificate_expiry_timestamp_seconds"), 64)
	if year := time.Unix(int64(expiry), 0).UTC().Year(); year != 9999 {
		t.Errorf("the certificate expires in %d", year)
	}

	first.stop()
	second := c.owner("crash")
	second.writeOps(h)
	second.run("volume", "wait", "crash", "--level", "object")
	second.verify(h, 0, oracle.KeepAcked)
	unmapAndDiscard(t, besides(second), second, dir+"/new")

	besides(second).kill()
	address := first.args[slices.Index(first.args, "--cluster-listen")+1]
	c.until("status names the peer", func() bool { return strings.Contains(second.try("status").stdout, address+" (connection refused)") })
}
