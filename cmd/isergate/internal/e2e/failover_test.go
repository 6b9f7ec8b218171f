package e2e

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// failover is something that ends a node's service, or a part of it.
type failover struct {
	name    string
	replica bool                    // happens to a node that does not own the volume
	prepare []func(*gatewayProcess) // before a node starts
	// do does it to a node, calls resumed, which returns when writes go on, and undoes it.
	do func(c *nodes, w *network, node int, resumed func())
}

var failovers = []failover{
	{name: "kill -9", do: func(c *nodes, _ *network, node int, resumed func()) {
		c.all[node].kill()
		resumed()
		c.all[node].start()
	}},
	{name: "power cut", prepare: []func(*gatewayProcess){ownDisk}, do: func(c *nodes, w *network, node int, resumed func()) {
		on := c.cutPower(w, node)
		resumed()
		on()
	}},
	{name: "network cut", do: func(_ *nodes, w *network, node int, resumed func()) {
		cut := map[[2]int]bool{}
		for other := range machines {
			if other != node {
				cut[[2]int{node, other}], cut[[2]int{other, node}] = true, true
			}
		}
		w.set(cut)
		defer w.set(nil)
		resumed()
	}},
	{name: "SIGSTOP", do: func(c *nodes, _ *network, node int, resumed func()) {
		p := c.all[node].cmd.Process
		if err := p.Signal(syscall.SIGSTOP); err != nil {
			c.t.Fatal(err)
		}
		defer func() { _ = p.Signal(syscall.SIGCONT) }()
		resumed()
	}},
	{name: "disk stalled", prepare: []func(*gatewayProcess){ownDisk}, do: func(c *nodes, _ *network, node int, resumed func()) {
		thaw := freeze(c.t, c.all[node].data())
		defer thaw()
		resumed()
	}},
	{name: "drain", do: func(c *nodes, _ *network, node int, resumed func()) {
		var s api.Status
		c.all[node].get(&s, "/v1/status")
		c.all[node].run("cluster", "drain", s.Node)
		c.until("the volume has moved", func() bool { return c.all[node].show("crash").Owner != s.Node })
		resumed()
		c.all[node].run("cluster", "undrain", s.Node)
	}},
	{name: "transfer", do: func(c *nodes, _ *network, node int, resumed func()) {
		var s api.Status
		c.all[(node+1)%len(c.all)].get(&s, "/v1/status")
		c.all[node].run("cluster", "transfer", s.Node)
		resumed()
	}},
	{name: "SIGTERM", do: stopInOrder},
	{name: "SIGTERM of a replica", replica: true, do: stopInOrder},
	{name: "busy machine", do: func(c *nodes, _ *network, node int, resumed func()) {
		before := c.all[node].show("crash")
		_ = exec.Command("timeout", "30", "sh", "-c", `for i in $(seq $((4 * $(nproc)))); do while :; do :; done & done; while :; do dd if=/dev/zero of="$0" bs=1M count=256 conv=fsync; done`,
			filepath.Join(c.t.TempDir(), "file")).Run()
		resumed()
		if now := c.all[node].show("crash"); now.Epoch != before.Epoch {
			c.t.Errorf("its owner has changed: epoch %d, and not %d", now.Epoch, before.Epoch)
		}
	}},
}

func stopInOrder(c *nodes, _ *network, node int, resumed func()) {
	if code := c.all[node].stop(); code != 0 {
		c.t.Fatalf("node %d stopped with exit code %d", node+1, code)
	}
	resumed()
	c.all[node].start()
}

// freeze has the file system of a directory hold all writes, as a disk does that does not answer.
func freeze(t testing.TB, dir string) (thaw func()) {
	const fiFreeze, fiThaw = 0xc0045877, 0xc0045878 // linux/fs.h
	f, err := os.Open(dir)
	if err == nil {
		err = unix.IoctlSetInt(int(f.Fd()), fiFreeze, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	return func() {
		defer f.Close()
		if err := unix.IoctlSetInt(int(f.Fd()), fiThaw, 0); err != nil {
			t.Error(err)
		}
	}
}

// slowDisk makes a gateway's ownDisk take writes only a few times a second.
func slowDisk(g *gatewayProcess) (restore func()) {
	var stop atomic.Bool
	var running sync.WaitGroup
	running.Go(func() {
		for ; !stop.Load(); time.Sleep(2 * time.Millisecond) {
			thaw := freeze(g.t, g.data())
			time.Sleep(380 * time.Millisecond) // out of step with the probes, which come each second
			thaw()
		}
	})
	restore = func() {
		stop.Store(true)
		running.Wait()
	}
	g.t.Cleanup(restore)
	return restore
}

// cutPower has a node's machine lose its power: no packet says so to anybody, and what its file system had not written is gone. on gives the power back.
func (c *nodes) cutPower(w *network, node int) (on func()) {
	const ext4Shutdown, noLogFlush = 0x8004587d, 2 // fs/ext4/ext4.h; XFS and btrfs use the same numbers
	g := c.all[node]
	w.plug(node, false)
	g.kill() // it must not hear that its disk is gone: the system would send its answers when the cable is back
	f, err := os.Open(g.data())
	if err == nil {
		err = errors.Join(unix.IoctlSetPointerInt(int(f.Fd()), ext4Shutdown, noLogFlush), f.Close())
	}
	if errors.Is(err, unix.ENOTTY) {
		c.t.Log("this kernel cannot shut the file system down, so it keeps unwritten data")
	} else if err != nil {
		c.t.Fatal(err)
	}
	return func() {
		must(c.t, "umount", g.data())
		mountDisk(g)
		w.plug(node, true)
		g.start()
	}
}

// ownDisk puts the data directory of a gateway on a file system of its own.
func ownDisk(g *gatewayProcess) { ownDiskWith(g, "ext4") }

func ownDiskWith(g *gatewayProcess, fileSystem string) {
	need(g.t, "mkfs."+fileSystem)
	if os.Geteuid() != 0 {
		g.t.Skip("only root mounts file systems")
	}
	image := filepath.Join(g.dir, "disk")
	err := os.WriteFile(image, nil, 0o600)
	if err == nil {
		err = os.Truncate(image, 3<<30)
	}
	if err == nil {
		err = os.Mkdir(g.data(), 0o700)
	}
	if err != nil {
		g.t.Fatal(err)
	}
	must(g.t, "mkfs."+fileSystem, "-q", image)
	mountDisk(g)
	g.t.Cleanup(func() {
		if g.cmd != nil {
			g.kill()
		}
		if out, err := exec.Command("umount", g.data()).CombinedOutput(); err != nil {
			g.t.Errorf("umount: %v: %s", err, out)
		}
	})
}

func mountDisk(g *gatewayProcess) {
	must(g.t, "mount", "-o", "loop", filepath.Join(g.dir, "disk"), g.data())
}

// TestFailovers measures for how long a volume takes no writes when something happens to a node, 32 of them being under way. ISERGATE_CRASH_ROUNDS says how often each is done.
func TestFailovers(t *testing.T) {
	testtier.Soak.Only(t)
	for _, f := range failovers {
		t.Run(f.name, func(t *testing.T) {
			rounds, rng := crashRounds(t, testtier.Soak.Pick(2, 10))
			w := newNetwork(t)
			c := startNodes(t, "file://"+t.TempDir(), machines, w, f.prepare...)
			c.depth = 32
			c.create()
			c.until("all nodes vote", func() bool {
				var list api.Cluster
				c.all[0].json(&list, "cluster", "list")
				return !slices.ContainsFunc(list.Nodes, func(n api.ClusterNode) bool { return !n.Voter })
			})
			c.measure(w, f, newHistory(t, rng), rng, rounds)
		})
	}
}

// measure has a fault happen again and again, and reports the times until a write was acknowledged again.
func (c *nodes) measure(w *network, f failover, h *oracle.History, rng *rand.Rand, rounds int) {
	var pauses []time.Duration
	load := loadAverage()
	for round := range rounds {
		node := slices.Index(c.all, c.owner("crash"))
		if f.replica {
			node = (node + 1 + round%2) % len(c.all)
		}
		// Every other time the node leads the cluster too.
		leader := c.all[(node+round%2)%len(c.all)]
		var s api.Status
		leader.get(&s, "/v1/status")
		c.all[0].run("cluster", "transfer", s.Node)
		l := c.through(h, rng, func() {
			f.do(c, w, node, func() { c.more(100) })
		})
		c.t.Logf("%s, node %d, leads the cluster: %v, no write for %v", f.name, node+1, round%2 == 0, l.pause.Round(time.Millisecond))
		pauses = append(pauses, l.pause)
		if err := h.Rebase(judge(c.t, c.opener(), h, oracle.KeepAcked)); err != nil {
			c.t.Fatal(err)
		}
		c.inSync("crash", len(c.all))
	}
	slices.Sort(pauses)
	c.t.Logf("campaign: %s, %d times: no write for %.2f s (median), %.2f s (most); load average %s before, %s after",
		f.name, rounds, pauses[len(pauses)/2].Seconds(), pauses[len(pauses)-1].Seconds(), load, loadAverage())
}

func loadAverage() string {
	text, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return fmt.Sprint(err)
	}
	return strings.Fields(string(text))[0]
}
