package e2e

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

const cdbFUA = 0x08

// handOver has the owner of the test's volume pass it to another node.
func (c *nodes) handOver(owner *gatewayProcess) {
	c.t.Helper()
	node := owner.status().Node
	owner.run("cluster", "drain", node)
	c.until("the volume has moved", func() bool { return owner.show("crash").Owner != node })
	owner.run("cluster", "undrain", node)
}

// A write that is replicated but not yet answered when its owner goes ends with GOOD. The writes
// here stay unanswered because they wait for an unreachable bucket: the first has FUA set, and the
// second comes from an initiator that was last told WCE=0, before the failover.
func TestInterruptedWrite(t *testing.T) {
	t.Parallel()
	c, ctx := newCluster(t, 3, longLease), t.Context()
	owner := c.owner("crash")
	via := c.all[(slices.Index(c.all, owner)+1)%3]
	stale, informed := via.lun("iqn.2026-11.com.example:stale"), via.lun("iqn.2026-11.com.example:informed")
	told := func(l *initiator.LUN, want bool) {
		t.Helper()
		if got, err := writeCache(ctx, l); err != nil || got != want {
			t.Fatalf("WCE is %v, want %v: %v", got, want, err)
		}
	}
	told(stale, false)
	owner.run("volume", "set", "crash", "--flush", "object")
	told(informed, true)

	for i, fault := range []struct {
		do    func(*gatewayProcess)
		flags byte
	}{{(*gatewayProcess).kill, cdbFUA}, {c.handOver, 0}} {
		if owner = c.owner("crash"); owner == via {
			c.handOver(owner)
			owner = c.owner("crash")
		}
		c.inSync("crash", 3)
		restore := hideBucket(via)
		block, got := bytes.Repeat([]byte{byte(i + 1)}, 4096), make([]byte, 4096)
		if err := stale.TestUnitReady(ctx); err != nil { // clears unit attentions
			t.Fatal(err)
		}
		if err := informed.Write(ctx, 8, got, false); err != nil {
			t.Fatalf("an initiator that knows of the write cache needs no bucket: %v", err)
		}
		ended := make(chan string, 1)
		go func() { ended <- witness{t, stale}.ends(writeCDB(fault.flags), block) }()
		c.until("the write is readable", func() bool { return informed.Read(ctx, 8, got) == nil && bytes.Equal(got, block) })
		if err := informed.Write(ctx, 64, block, false); err != nil { // replicated after the other
			t.Fatal(err)
		}
		if len(ended) > 0 {
			t.Fatalf("a write with WCE=0 ended with %s before it reached the bucket", <-ended)
		}
		fault.do(owner)
		restore()
		if end := <-ended; end != "good" {
			t.Errorf("fault %d: a write that took effect ended with %s", i, end)
		}
		if owner.cmd == nil {
			owner.start()
			c.inSync("crash", 3)
		}
	}
}

// QEMU writes and verifies through one node while the volume's owner is killed again and again. It
// retries a command only seven times, and never after ABORTED COMMAND. Meanwhile six initiators
// share a few blocks under the linearizability checker.
func TestQEMUThroughFailovers(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	rounds, rng := crashRounds(t, testtier.Soak.Pick(1, 20))
	c := newCluster(t, 3)
	shared := &registers{nodes: c, seed: rng.Uint64(), before: make([]uint64, registerCount)}
	via := c.owner("crash")
	stop := startQEMUWriter(t, via.url(crashTarget, 0), rng.Uint64())
	writes := func() { // while the checker rests, only QEMU writes
		before := via.show("crash").Watermarks.Acked.LSN
		c.until("QEMU writes", func() bool { return via.show("crash").Watermarks.Acked.LSN > before+32 })
	}
	handovers := 0
	for range rounds {
		writes()
		shared.during(func() {
			owner := c.owner("crash")
			for ; owner == via; owner = c.owner("crash") {
				c.handOver(via)
				handovers++
			}
			c.inSync("crash", 3)
			writes()
			epoch := via.show("crash").Epoch
			owner.kill()
			c.until("another node has taken over", func() bool { return via.show("crash").Epoch > epoch })
			owner.start()
			c.inSync("crash", 3)
		})
	}
	writes()
	written, out := stop()
	if strings.Contains(out, "failed") {
		t.Errorf("QEMU saw an I/O error or wrong data:\n%s", out)
	}
	t.Logf("campaign: %d owners killed and %d handovers under %d verified QEMU writes, with %d BUSY answers; %d operations linearizable, %d more with unknown outcome",
		rounds, handovers, written, strings.Count(out, "iSCSI Busy"), shared.known, shared.unknown)
}

// startQEMUWriter has qemu-io write batches to a 16 MiB volume, sparing its first MiB, and read
// each back. stop returns the number of writes and all that QEMU printed.
func startQEMUWriter(t *testing.T, url string, seed uint64) (stop func() (int, string)) {
	var out bytes.Buffer
	cmd := exec.CommandContext(t.Context(), "qemu-io", "-f", "raw", "-t", "none", "-d", "unmap", url)
	cmd.Stdout, cmd.Stderr = &out, &out
	stdin, err := cmd.StdinPipe()
	if err == nil { // a pipe of the usual size would leave 60 batches to run after the last fault
		_, err = unix.FcntlInt(stdin.(*os.File).Fd(), unix.F_SETPIPE_SZ, 4096)
	}
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	enough, written := make(chan struct{}, 1), make(chan int, 1)
	go func() {
		defer stdin.Close()
		rng, n := rand.New(rand.NewPCG(seed, 0)), 0
		for err := error(nil); err == nil && len(enough) == 0; {
			var writes, reads strings.Builder
			for slot := range 16 {
				offKiB, kib, pattern := 1024+512*slot, []int{4, 4, 16, 32, 256}[rng.IntN(5)], rng.IntN(8)
				if slot == 15 && rng.IntN(16) == 0 {
					kib = 5 << 10 // takes effect in two pieces
				}
				how := fmt.Sprint("-P ", pattern)
				if pattern == 0 {
					how = "-z -u"
				}
				fmt.Fprintf(&writes, "aio_write -q %s %dk %dk\n", how, offKiB, kib)
				fmt.Fprintf(&reads, "aio_read -q -P %d %dk %dk\n", pattern, offKiB, kib)
				n++
			}
			_, err = io.WriteString(stdin, writes.String()+"aio_flush\n"+reads.String()+"aio_flush\n")
		}
		written <- n
	}()
	return func() (int, string) {
		enough <- struct{}{}
		n := <-written
		if err := cmd.Wait(); err != nil {
			t.Errorf("qemu-io: %v", err)
		}
		return n, strings.ReplaceAll(out.String(), "qemu-io> ", "")
	}
}

// With a write cache, a FUA write reports lost writes, once, and a plain write does not.
func TestFUAWriteReportsLoss(t *testing.T) {
	t.Parallel()
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "v", "--size", "1MiB", "--flush", "object", "--target", crashTarget)
	if err := g.lun("iqn.2026-11.com.example:a").Write(t.Context(), 0, make([]byte, 4096), true); err != nil {
		t.Fatal(err)
	}
	g.kill()
	if err := os.RemoveAll(filepath.Join(g.data(), "journal")); err != nil {
		t.Fatal(err)
	}
	w := witness{t, g.start().lun("iqn.2026-11.com.example:a")}
	block := make([]byte, 4096)
	got := []string{w.ends(writeCDB(0), block), w.ends(writeCDB(cdbFUA), block), w.ends(writeCDB(cdbFUA), block), w.ends(flushCDB, nil)}
	if want := []string{"good", "04/0c/02", "good", "good"}; !slices.Equal(got, want) {
		t.Errorf("a write, two FUA writes and a flush ended with %q, want %q", got, want)
	}
}

// Nodes of this version and of the first release forward to each other, also through a failover.
func TestForwardingWithRelease(t *testing.T) {
	release := releasedBinary(t)
	t.Parallel()
	_, rng := crashRounds(t, 1)
	c := startNodes(t, "file://"+t.TempDir(), 3, nil, func(g *gatewayProcess) { g.program = release })
	c.create()
	h := newHistory(t, rng)
	upgraded := c.all[0]
	upgraded.stop()
	upgraded.program = binary
	upgraded.start()
	c.inSync("crash", 3)
	for _, via := range []*gatewayProcess{c.all[1], upgraded} {
		owner := c.owner("crash")
		for tries := 0; (owner == upgraded) == (via == upgraded); tries++ { // the versions must differ
			if tries == 6 {
				t.Fatal("the volume does not move to a node of the other version")
			}
			c.handOver(owner)
			owner = c.owner("crash")
		}
		c.via = via
		owner.run("volume", "set", "crash", "--flush", "object") // older nodes must accept the cache notice
		owner.run("volume", "set", "crash", "--flush", "quorum")
		c.through(h, rng, owner.kill)
		if err := h.Rebase(judge(t, c.opener(), h, oracle.KeepAcked)); err != nil {
			t.Fatal(err)
		}
		owner.start()
		c.inSync("crash", 3)
	}
}
