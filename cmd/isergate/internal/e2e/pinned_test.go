package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
	"github.com/isergate/isergate/objectstore/s3test"
)

// countGETs returns how many GETs the gateway sends while qemu-io runs the commands.
func (g *gatewayProcess) countGETs(commands ...string) int {
	g.t.Helper()
	count := func() (sum int) {
		for _, op := range []string{"get", "get_range"} {
			n, _ := strconv.Atoi(g.metric(`isergate_object_request_duration_seconds_count{op="` + op + `"}`)) // absent at first
			sum += n
		}
		return sum
	}
	before := count()
	g.blockIO(commands...)
	return count() - before
}

func (g *gatewayProcess) restartCold() {
	g.t.Helper()
	g.run("drain")
	g.stop()
	g.lose("readcache")
	g.start()
}

// setReadCache sets cache.read_cache for the next start.
func (g *gatewayProcess) setReadCache(size string) {
	g.t.Helper()
	file := filepath.Join(g.dir, "isergate.yaml")
	text, err := os.ReadFile(file)
	if err == nil {
		before, rest, _ := strings.Cut(string(text), "read_cache:")
		_, after, _ := strings.Cut(rest, "\n")
		err = os.WriteFile(file, []byte(before+"read_cache: "+size+"\n"+after), 0o600)
	}
	if err != nil {
		g.t.Fatal(err)
	}
}

func TestPrefetchAndPin(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	g := newGateway(t, "--open").start()
	says := func(want string, args ...string) {
		t.Helper()
		if r := g.try(args...); r.code != exitOK || !strings.Contains(r.stdout+r.stderr, want) {
			t.Errorf("isergate %q: want %q in %+v", args, want, r)
		}
	}
	g.run("volume", "create", "crash", "--size", "32MiB", "--target", crashTarget)
	g.run("volume", "create", "other", "--size", "40MiB")
	g.blockIO("write -P 5 0 8M")
	g.restartCold()
	var v api.Volume
	g.json(&v, "volume", "prefetch", "crash")
	if p := v.Cache.Prefetch; p.Running || p.FetchedBytes != 8<<20 || v.Cache.ResidentBytes != 8<<20 || v.Cache.HitRatio != nil {
		t.Errorf("after a prefetch: %+v, %+v", v.Cache, p)
	}
	g.readWithoutMisses("after a prefetch")
	says("hit ratio 100.0%", "volume", "show", "crash")
	says("not running", "volume", "prefetch", "other", "--cancel")

	g.fails(2, "use auto or pinned", "volume", "set", "crash", "--cache", "all")
	says("is pinned", "volume", "set", "crash", "--cache", "pinned")
	g.kill()
	g.start().run("volume", "prefetch", "crash")
	g.fails(1, "pinned 32 MiB", "volume", "set", "other", "--cache", "pinned", "--ack", "memory")
	if v := g.show("other"); v.Cache.Mode != api.CacheAuto || v.Policy.Ack != "local" {
		t.Errorf("a refused request changed the volume: %+v", v)
	}
	g.fails(1, "needs 64 MiB", "volume", "resize", "crash", "64MiB")
	g.fails(1, "--cache auto", "volume", "prefetch", "crash", "--cancel")

	export := filepath.Join(g.dir, "export.json")
	if err := os.WriteFile(export, []byte(g.run("config", "export")), 0o600); err != nil {
		t.Fatal(err)
	}
	g.run("volume", "set", "crash", "--cache", "auto")
	g.run("volume", "set", "other", "--cache", "pinned")
	says("pinned 40 MiB", "config", "import", export)
	g.run("volume", "delete", "other")
	says("--cache pinned", "config", "import", export, "--skip-missing")
	if mode := g.show("crash").Cache.Mode; mode != api.CachePinned {
		t.Errorf("the mode is %s after an import", mode)
	}
}

func TestPinThatNoLongerFits(t *testing.T) {
	t.Parallel()
	g := newGateway(t)
	g.setReadCache("128MiB")
	g.start().run("volume", "create", "v", "--size", "80MiB")
	g.run("volume", "set", "v", "--cache", "pinned")
	g.stop()
	g.setReadCache("64MiB")
	g.start().fails(exitFailed, "needs 80 MiB", "volume", "prefetch", "v")
	wantWords(t, g.try("status", "--check").stderr, "pin_failed")
	wantWords(t, g.try("doctor").stdout, "pin_failed")
	await(t, "doctor asks for 832 MiB, once the cache's files are allocated", func() bool { return strings.Contains(g.try("doctor").stdout, "832 MiB needed") })
}

func TestPinnedReplicas(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	c := startNodes(t, "file://"+t.TempDir(), 3, nil, longLease, func(g *gatewayProcess) { g.setReadCache("128MiB") })
	c.create()
	owner := c.owner("crash")
	replica := c.all[(slices.Index(c.all, owner)+1)%3]
	await := func(metric, want string) {
		t.Helper()
		c.until(metric+" is "+want, func() bool { return replica.metric("isergate_volume_cache_"+metric+`{volume="crash"}`) == want })
	}
	owner.run("volume", "resize", "crash", "80MiB")
	owner.blockIO("write -P 5 0 512k")
	replica.run("volume", "set", "crash", "--cache", "pinned")
	await("pinned", "1")
	owner.run("drain")
	replica.restartCold()
	await("resident_bytes", "524288")

	replica.stop()
	replica.setReadCache("64MiB")
	replica.start()
	await("pinned", "0")
	c.until("the replica reports it", func() bool {
		_, events := replica.callAPI("GET", "/v1/events", "")
		return strings.Contains(events, "volume_not_pinned")
	})
	c.inSync("crash", 3)
	owner.run("volume", "set", "crash", "--cache", "auto")
	await("pinned", "")
	owner.fails(1, "needs 80 MiB", "volume", "set", "crash", "--cache", "pinned")
}

func TestGETsOfASequentialRead(t *testing.T) {
	testtier.System.Only(t)
	t.Parallel()
	need(t, "qemu-io")
	// Collection sends GETs of its own.
	g := newGatewayOn(t, "", "cache: {journal: 256MiB, segment: 32MiB}\ngc: {manual: true}", "--open").start()
	g.run("volume", "create", "crash", "--size", "256MiB", "--target", crashTarget)
	var writes, reads []string
	for i := range 256 {
		writes = append(writes, fmt.Sprintf("write -q -P %d %dM 1M", i%255+1, i))
		reads = append(reads, fmt.Sprintf("read -q -P %d %dM 1M", i%255+1, i))
	}
	read := func(when string, least, most int) {
		t.Helper()
		n, c := g.countGETs(reads...), g.show("crash").Cache
		t.Logf("%s: %d GETs, hit ratio %.3f", when, n, *c.HitRatio)
		if n < least || n > most || (c.MissBytes == 0) != (most == 0) {
			t.Errorf("%s: want %d to %d GETs; %+v", when, least, most, c)
		}
	}
	g.blockIO(writes...)
	g.run("drain")
	read("after destage", 0, 0)
	g.kill()
	g.start().run("drain")
	read("after kill -9", 0, 0)
	g.stop()
	g.start().run("drain")
	read("after a restart", 0, 0)
	g.restartCold()
	read("cold", 1, 128)
}

// ext4 on a pinned volume works through a five-minute outage of S3 that includes a restart.
func TestLinuxPinnedThroughOutage(t *testing.T) {
	t.Parallel()
	testtier.Lab.Only(t)
	const outage = 5 * time.Minute
	guest := bootGuest(t, lab.Options{})
	server := s3test.New(t, s3test.Versitygw)
	g, portal := newGatewayOnServer(t, server, "--open"), freeAddress(t)
	g.args[slices.Index(g.args, "--portal")+1] = portal + ",advertise=" + labtest.Portal(t, portal)
	g.start().run("volume", "create", "one", "--size", "48MiB", "--target", linuxTarget)
	guest.Run("initiator")
	l := &linux{guest, t, g}
	l.run("tcp", `
disk=$(enter)
mkfs.ext4 -q -F $disk
mkdir -p /mnt/pinned
mount $disk /mnt/pinned
head -c 8M /dev/urandom >/mnt/pinned/old
cksum /mnt/pinned/old >/run/sums
sync`)
	g.restartCold()
	g.run("volume", "set", "one", "--cache", "pinned")
	g.run("volume", "prefetch", "one")
	// Another volume passes more than the cache holds through it.
	g.run("volume", "create", "crash", "--size", "96MiB", "--target", crashTarget)
	g.blockIO("write 0 96M")
	g.run("drain")
	g.fails(1, "needs 96 MiB", "volume", "prefetch", "crash")

	server.Kill()
	rounds := 0
	work := func() {
		for end := time.Now().Add(outage / 2); time.Now().Before(end); rounds++ {
			guest.Run(`
file=$(mktemp /mnt/pinned/new.XXXXXX)
head -c 128k /dev/urandom >$file
cksum $file >>/run/sums
sync $file
echo 3 >/proc/sys/vm/drop_caches
cksum $(cut -d' ' -f3 /run/sums) | cmp - /run/sums
sleep 5`)
		}
	}
	work()
	g.kill()
	g.start()
	work()
	l.run("tcp", "umount /mnt/pinned; e2fsck -f -n $(disk $transport $target)")
	v := g.show("one")
	t.Logf("%d rounds; %d MiB of hits since the restart", rounds, v.Cache.HitBytes>>20)
	if v.BucketDownSince == nil || v.DirtyBytes == 0 || v.Cache.HitBytes < 8<<20 || v.Cache.MissBytes != 0 {
		t.Errorf("at the end of the outage: %+v", v)
	}
	if console := guest.Console(); strings.Contains(console, "I/O error") || strings.Contains(console, "EXT4-fs error") {
		t.Error("the kernel reported an error")
	}
	if err := server.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	g.run("volume", "wait", "one", "--level", "object")
}
