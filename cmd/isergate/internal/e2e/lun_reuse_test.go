package e2e

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/iscsi/pdu"
)

// diskHost uses LUN 0 of target as Linux does: it scans when told to, and not after a reconnect.
type diskHost struct {
	t       *testing.T
	number  byte // of its session
	session *initiator.Session
}

func (h *diskHost) connect(g *gatewayProcess) *diskHost {
	h.t.Helper()
	h.disconnect()
	s, err := initiator.Dial(h.t.Context(), initiator.Options{
		Portal: g.portal, TargetName: target, InitiatorName: linuxInitiator, ISID: pdu.ISID{0, 0x02, 0x3D, 0, 0, h.number},
	})
	if err != nil {
		h.t.Fatal(err)
	}
	h.session = s
	h.t.Cleanup(h.disconnect)
	return h
}

func (h *diskHost) disconnect() {
	if h.session != nil {
		h.session.Close()
		h.session = nil
	}
}

// send repeats a command after unit attentions and BUSY, and reports whether it was refused.
func (h *diskHost) send(cdb, out, in []byte) (refused bool) {
	h.t.Helper()
	for {
		rsp, err := h.session.Execute(h.t.Context(), 0, cdb, out, in)
		if err == nil {
			err = rsp.Err()
		}
		var status *initiator.StatusError
		switch {
		case err == nil:
			return false
		case !errors.As(err, &status):
		case status.Sense.Is(initiator.KeyIllegalRequest, 0x25, 0):
			return true
		case status.Sense.Key == initiator.KeyUnitAttention || status.Status == initiator.Busy:
			continue
		}
		h.t.Fatalf("session %d, CDB % x: %v", h.number, cdb, err)
	}
}

// rescan reads the identity and the capacity again.
func (h *diskHost) rescan() *diskHost {
	for _, page := range []byte{0x00, 0x80, 0x83} {
		h.send([]byte{0x12, 1, page, 0, 255, 0}, nil, make([]byte, 255))
	}
	h.send([]byte{0x25, 9: 0}, nil, make([]byte, 8))
	return h
}

// scan creates a new device.
func (h *diskHost) scan() *diskHost {
	h.send([]byte{0x12, 0, 0, 0, 36, 0}, nil, make([]byte, 36))
	return h.rescan()
}

func (h *diskHost) write(fill byte) (refused bool) {
	h.t.Helper()
	return h.send([]byte{0x2A, 8: 1, 9: 0}, bytes.Repeat([]byte{fill}, 512), nil)
}

func (h *diskHost) read() (fill byte, refused bool) {
	h.t.Helper()
	block := make([]byte, 512)
	refused = h.send([]byte{0x28, 8: 1, 9: 0}, nil, block)
	return block[0], refused
}

func (h *diskHost) wantRefused(when string) {
	h.t.Helper()
	if _, refused := h.read(); !refused || !h.write(0xBA) {
		h.t.Fatalf("%s: session %d reaches a disk that it has not scanned", when, h.number)
	}
}

func (h *diskHost) wantData(when string, want byte) {
	h.t.Helper()
	if got, refused := h.read(); refused || got != want {
		h.t.Fatalf("%s: session %d reads %#x, want %#x; refused: %v", when, h.number, got, want, refused)
	}
}

// replaceLUN puts another disk at LUN 0 of a target.
func (g *gatewayProcess) replaceLUN(target, disk string) {
	g.t.Helper()
	g.run("lun", "unmap", target, "0")
	g.run("lun", "map", target, disk)
}

func TestReusedLUN(t *testing.T) {
	t.Parallel()
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "y", "--size", "1MiB", "--target", target)
	export := filepath.Join(g.dir, "export")
	g.run("config", "export", export)
	g.run("lun", "unmap", target, "0")
	g.run("volume", "create", "x", "--size", "1MiB", "--target", target)
	online, offline := (&diskHost{t: t, number: 1}).connect(g).scan(), (&diskHost{t: t, number: 2}).connect(g).scan()
	online.write('x')
	g.replaceLUN(target, "x")
	online.wantData("after x was mapped again", 'x')

	offline.disconnect()
	g.replaceLUN(target, "y")
	online.wantRefused("after the remap")
	online.rescan().wantRefused("after a rescan of the old device")
	online.connect(g).wantRefused("after a reconnect")
	wantWords(t, g.run("events"), "stale_lun_refused", linuxInitiator, "remove the old device")
	fresh := (&diskHost{t: t, number: 3}).connect(g).scan()
	fresh.wantData("after a login", 0)
	fresh.write('y')

	g.kill()
	g.start()
	offline.connect(g).rescan().wantRefused("after a crash")
	online.connect(g).wantRefused("after a crash")
	fresh.connect(g).wantData("after a crash", 'y')
	online.scan().wantData("after a scan", 'y')

	g.replaceLUN(target, "x")
	offline.wantData("after the remap was undone", 'x')
	online.wantRefused("after the remap was undone")
	online.scan()
	offline.disconnect()
	fresh.disconnect()

	g.run("snapshot", "create", "x", "s", "--wait")
	g.replaceLUN(target, "x@s")
	online.wantRefused("at a snapshot")
	online.scan().wantData("at a snapshot", 'x')

	g.run("lun", "unmap", target, "0")
	g.run("config", "import", export)
	online.wantRefused("after an import")
	online.scan().wantData("after an import", 'y')

	g.run("lun", "unmap", target, "0")
	g.run("volume", "delete", "y", "--purge")
	g.run("volume", "create", "y", "--size", "1MiB", "--target", target)
	online.wantRefused("at a new volume of the same name")
	online.scan().wantData("at a new volume of the same name", 0)

	online.disconnect()
	(&nodes{t: t}).until("the sessions end", func() bool { return g.try("target", "delete", target).code == exitOK })
	g.run("volume", "create", "z", "--size", "1MiB", "--target", target)
	online.connect(g).wantRefused("at a new target of the same name")
	online.scan().wantData("at a new target of the same name", 0)
}

// A LUN was reused before the cluster was founded, and is reused again in it.
func TestReusedLUNInCluster(t *testing.T) {
	t.Parallel()
	c, bucket := &nodes{t: t}, "file://"+t.TempDir()
	first := c.add(bucket, nil)
	first.run("volume", "create", "old", "--size", "1MiB", "--target", target)
	offline := (&diskHost{t: t, number: 1}).connect(first).scan()
	offline.disconnect()
	first.run("lun", "unmap", target, "0")
	first.run("cluster", "init")
	for range 2 {
		c.join(c.add(bucket, nil))
	}
	first.run("volume", "create", "x", "--size", "1MiB", "--target", target)
	first.run("volume", "create", "y", "--size", "1MiB")
	c.inSync("y", 3)
	var paths []*diskHost
	for i, g := range c.all {
		offline.connect(g).wantRefused("in the new cluster")
		paths = append(paths, (&diskHost{t: t, number: byte(10 + i)}).connect(g).scan())
		paths[i].wantData("at first", 0)
	}
	offline.scan().disconnect()

	first.replaceLUN(target, "y")
	for _, path := range paths { // two of them would forward
		path.rescan().wantRefused("after the remap")
	}
	owner := c.owner("y")
	moving := (&diskHost{t: t, number: 2}).connect(owner).scan()
	moving.wantData("after a login", 0)
	moving.write('y')

	owner.kill()
	c.until("another node owns y", func() bool { return c.living().try("volume", "wait", "y", "--level", "local").code == exitOK })
	for _, g := range c.all {
		if g != owner {
			offline.connect(g).wantRefused("after a failover")
			paths[0].connect(g).wantRefused("after a failover")
			moving.connect(g).wantData("after a failover", 'y')
		}
	}
	paths[0].scan().wantData("after a scan", 'y')
}

// startQEMUShell keeps a LUN open in qemu-io, and returns a function that runs one read or write.
func startQEMUShell(t *testing.T, options string) (run func(command string) string) {
	cmd := exec.CommandContext(t.Context(), "qemu-io", "--image-opts", options)
	stdin, err1 := cmd.StdinPipe()
	stdout, err2 := cmd.StdoutPipe()
	if err := errors.Join(err1, err2, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // killed with the test's context
	lines := bufio.NewScanner(stdout)
	return func(command string) (out string) {
		fmt.Fprintln(stdin, command)
		for !strings.Contains(out, " failed: ") && !strings.Contains(out, " ops;") && lines.Scan() {
			out += lines.Text() + "\n"
		}
		return out
	}
}

// libiscsi reconnects with a new ISID, and does not identify the disk again.
func TestReusedLUNWithQEMU(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	g := newGateway(t, "--open")
	g.fixPortal()
	g.start().run("volume", "create", "x", "--size", "1MiB", "--target", target)
	g.run("volume", "create", "y", "--size", "1MiB")
	open := func(name string) func(string) string {
		return startQEMUShell(t, g.imageOptions(target, 0, ",initiator-name=iqn.2008-11.org.linux-kvm:"+name))
	}
	old := open("old")
	wantWords(t, old("write -P 1 0 4k"), "wrote 4096")
	g.replaceLUN(target, "y")
	wantWords(t, old("write -P 1 0 4k"), "write failed")
	fresh := open("fresh")
	wantWords(t, fresh("write -P 2 4k 4k"), "wrote 4096")
	g.kill()
	g.start()
	wantWords(t, old("write -P 1 0 4k"), "write failed")
	wantWords(t, fresh("write -P 2 4k 4k"), "wrote 4096")
	must(t, "qemu-io", "-f", "raw", "-c", "read -P 0 0 4k", "-c", "read -P 2 4k 4k", g.url(target, 0))
}
