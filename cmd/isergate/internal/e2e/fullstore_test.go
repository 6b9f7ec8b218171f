package e2e

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/s3test"
)

// smallDisk is a tmpfs in a mount namespace of its own.
type smallDisk struct {
	t     *testing.T
	dir   string   // the mount point, inside the namespace
	path  string   // the same, from outside
	enter []string // runs a command inside
}

func newSmallDisk(t *testing.T, dir string, mib int) *smallDisk {
	needMounts(t)
	need(t, "nsenter")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	holder := exec.Command("unshare", "-rm", "sh", "-c", `mount -t tmpfs -o "size=$1M,mode=700" none "$0" && echo && exec cat`, dir, strconv.Itoa(mib))
	stdin, _ := holder.StdinPipe()
	stdout, _ := holder.StdoutPipe()
	if err := holder.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = stdin.Close(), holder.Wait() })
	if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
		t.Fatal("cannot mount a tmpfs:", err)
	}
	pid := strconv.Itoa(holder.Process.Pid)
	return &smallDisk{t, dir, filepath.Join("/proc", pid, "root", dir), []string{"nsenter", "-t", pid, "-U", "-m", "--preserve-credentials"}}
}

func (d *smallDisk) resize(mib int) {
	// The current options name the owner by an ID that is not valid in the namespace.
	must(d.t, d.enter[0], append(d.enter[1:], "mount", "--options-mode=ignore", "-o", fmt.Sprintf("remount,size=%dM", mib), d.dir)...)
}

// Every way of freeing space works in a store of 60 MiB that refuses uploads.
func TestFullStore(t *testing.T) {
	testtier.Long.Only(t)
	need(t, "qemu-io", "qemu-img")
	onS3 := func(t *testing.T, server *s3test.Server) *gatewayProcess {
		if err := server.CreateBucket(t.Context(), "isergate"); err != nil {
			t.Fatal(err)
		}
		g := newGatewayOn(t, server.URL("isergate", "full"), smallCache, "--open")
		g.env = server.Env()
		return g
	}
	t.Run("directory", func(t *testing.T) {
		freeFullStore(t, newGatewayOn(t, "file://"+newSmallDisk(t, t.TempDir(), 60).path+"/bucket", smallCache, "--open"))
	})
	t.Run("versitygw", func(t *testing.T) {
		tmp := os.TempDir()
		t.Setenv("TMPDIR", newSmallDisk(t, t.TempDir(), 60).path)
		server := s3test.New(t, s3test.Versitygw)
		t.Setenv("TMPDIR", tmp)
		freeFullStore(t, onS3(t, server))
	})
	t.Run("radosgw", func(t *testing.T) {
		server := s3test.New(t, s3test.Radosgw)
		if err := server.SetQuota(t.Context(), 60<<20); err != nil {
			t.Fatal(err)
		}
		freeFullStore(t, onS3(t, server))
	})
}

func freeFullStore(t *testing.T, g *gatewayProcess) {
	g.configure("gc: {manual: true}").start()
	g.run("volume", "create", "v", "--size", "16MiB", "--target", target)
	var raw string
	var seed byte
	write := func(lun int) {
		seed++
		raw = g.noise(seed, 16<<20)
		must(t, "qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", raw, g.url(target, lun))
	}
	upload := func(name string) { g.run("volume", "wait", name, "--level", "object", "--timeout", "60s") }
	awaitFull := func() {
		t.Helper()
		await(t, "a full store", func() bool { return g.show("v").BucketFullSince != nil && g.show("v").DestageFailing != nil })
	}
	resumes := func(after string) {
		t.Helper()
		upload("v")
		g.equal(raw, "", after)
		g.collect("v", "--grace", "0")
	}

	for range 3 {
		write(0)
		upload("v")
	}
	write(0)
	awaitFull()
	await(t, "the event", func() bool { return strings.Contains(g.run("events"), "bucket_full") })
	for _, text := range []string{g.run("problem", "list"), g.run("volume", "show", "v"), g.try("status", "--check").stderr} {
		if wantWords(t, text, "full", "volume gc"); strings.Contains(text, "unreachable") {
			t.Errorf("a full store counts as unreachable:\n%s", text)
		}
	}
	g.collect("v", "--grace", "0")
	resumes("collection")

	for _, name := range []string{"a", "b"} {
		g.run("snapshot", "create", "v", name)
		write(0)
		upload("v")
	}
	g.run("snapshot", "create", "v", "c")
	write(0)
	g.kill()
	g.start()
	awaitFull()
	for _, name := range []string{"a", "b", "c"} {
		g.run("snapshot", "delete", "v", name)
	}
	g.collect("v", "--grace", "0")
	resumes("deleting snapshots")

	for _, way := range []string{"discard", "purge", "bucket purge"} {
		var w api.Volume
		g.json(&w, "volume", "create", "w", "--size", "16MiB", "--target", target, "--lun", "1")
		write(1)
		g.run("snapshot", "create", "w", "s")
		write(1)
		upload("w")
		if way == "discard" {
			g.run("snapshot", "delete", "w", "s")
			upload("w")
		} else if g.run("lun", "unmap", target, "1"); way == "bucket purge" {
			g.run("volume", "delete", "w")
		}
		write(0)
		awaitFull()
		switch way {
		case "discard":
			must(t, "qemu-io", "-f", "raw", "-d", "unmap", "-c", "discard 0 16M", g.url(target, 1))
			if r := g.collect("w", "--grace", "0"); r.Storage.StoredBytes > 1<<20 {
				t.Errorf("after a discard: %+v", r)
			}
			g.run("lun", "unmap", target, "1")
			fallthrough
		case "purge":
			g.run("volume", "delete", "w", "--purge")
		default:
			if r := execute(t, g.env, binary, "bucket", "purge", g.bucket(), w.UUID); r.code != exitOK {
				t.Fatalf("%+v", r)
			}
		}
		resumes(way)
	}
}

// Below the reserve of the maps' disk, snapshots and collection work. What would load a map is
// refused at once, and changes nothing.
func TestLowDisk(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io", "qemu-img")
	g := newGateway(t, "--open").start() // a data directory with maps would count as an old one
	g.stop()
	disk := newSmallDisk(t, filepath.Join(g.data(), "maps"), 1024)
	g.within = disk.enter
	g.start()
	g.run("volume", "create", "v", "--size", "1MiB", "--target", target)
	g.run("volume", "create", "gone", "--size", "1MiB")
	g.run("volume", "delete", "gone")
	g.overwrite(1)
	disk.resize(450)

	saved := fileText(t, g.overwrite(2))
	g.run("snapshot", "create", "v", "s")
	raw := g.overwrite(1)
	g.collect("v", "--grace", "0")
	g.run("lun", "unmap", target, "0")
	for _, args := range [][]string{
		{"volume", "rollback", "v@s"},
		{"volume", "clone", "v@s", "c"},
		{"volume", "export", "v@s", g.dir + "/image"},
		{"lun", "map", target, "v@s"},
		{"volume", "restore", "--from", g.bucket(), "--volume", "gone"},
	} {
		g.fails(exitFailed, "free at least", args...)
	}
	g.run("lun", "map", target, "v", "--lun", "0")
	g.equal(raw, "", "the refusals")

	disk.resize(1024)
	g.run("volume", "export", "v@s", g.dir+"/image")
	if fileText(t, g.dir+"/image") != saved {
		t.Error("the snapshot has other data")
	}
}

// A replica with a low disk follows a rollback that the owner has accepted, and can take over.
func TestLowDiskOnAReplica(t *testing.T) {
	testtier.Long.Only(t)
	t.Parallel()
	need(t, "qemu-io", "qemu-img")
	c, disks := newCluster(t, 3), map[*gatewayProcess]*smallDisk{}
	for _, g := range c.all {
		g.stop()
		disks[g] = newSmallDisk(t, filepath.Join(g.data(), "maps"), 1024)
		g.within = disks[g].enter
		g.start()
	}
	c.until("a new volume", func() bool {
		return c.living().try("volume", "create", "v", "--size", "1MiB", "--target", target).code == exitOK
	})
	c.inSync("v", 3)
	owner := c.owner("v")
	saved := owner.putFile("saved", fileText(t, owner.overwrite(1)))
	for g, disk := range disks {
		if g != owner {
			disk.resize(450)
		}
	}
	owner.run("snapshot", "create", "v", "s")
	owner.overwrite(2)
	owner.run("lun", "unmap", target, "0")
	owner.run("volume", "rollback", "v@s")
	owner.run("lun", "map", target, "v", "--lun", "0")
	owner.stop()
	c.owner("v").equal(saved, "", "a rollback and a failover")
}
