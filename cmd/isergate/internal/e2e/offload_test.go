package e2e

import (
	"bytes"
	bigendian "encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/iser/initiator"
)

const hypervisor = "iqn.2026-11.com.example:hypervisor"

// openLUN logs in, with CHAP if secret is not empty, once the node presents the LUN.
func (g *gatewayProcess) openLUN(target string, number uint16, secret string) (l *initiator.LUN) {
	g.t.Helper()
	o := g.options(overTCP, hypervisor, target)
	if secret != "" {
		o.CHAP = &initiator.CHAP{User: "u", Secret: secret}
	}
	g.until("the LUN opens", func() error {
		s, err := initiator.Dial(g.t.Context(), o)
		if err != nil {
			return err
		}
		g.t.Cleanup(s.Kill)
		l, err = s.OpenLUN(g.t.Context(), number)
		return err
	})
	return l
}

// offload sends l an EXTENDED COPY of the first 2 MiB of a volume, and checks status and sense key.
func (g *gatewayProcess) offload(l *initiator.LUN, from, to, want string) {
	g.t.Helper()
	list := []byte{3: 64, 11: 28, 15: 0}
	for _, name := range []string{from, to} {
		naa, _ := hex.DecodeString(g.show(name).NAA)
		list = slices.Concat(list, []byte{0xE4, 4: 1, 3, 0, 16}, naa, make([]byte, 8))
	}
	list = append(bigendian.BigEndian.AppendUint32(append(list, 2, 0, 0, 24, 0, 0, 0, 1), 4096), make([]byte, 16)...)
	r, err := l.Do(g.t.Context(), []byte{0x83, 13: byte(len(list)), 15: 0}, list, nil)
	got := "good"
	if len(r.Sense) > 2 {
		got = fmt.Sprintf("sense %X", r.Sense[2])
	} else if err != nil {
		got = fmt.Sprintf("status %X", int(r.Status))
	}
	if got != want {
		g.t.Errorf("copy from %s to %s: %s (%v), want %s", from, to, got, err, want)
	}
}

// The initiator's node owns neither volume, and the two have different owners.
func TestCopyOffloadAndReadOnlyAcrossNodes(t *testing.T) {
	t.Parallel()
	need(t, "iscsi-test-cu", "qemu-io", "qemu-img")
	const second, readers, secret = target + "-2", target + "-ro", "forward-secret-1"
	const protected, unreachable, conflict = "sense 7", "sense A", "status 18"
	c := startNodes(t, "file://"+t.TempDir(), 3, nil, longLease)
	g := c.all[2]
	c.all[0].run("volume", "create", "a", "--size", "16MiB", "--target", target)
	c.all[1].run("volume", "create", "b", "--size", "16MiB", "--target", second, "--ack", "object")
	g.run("target", "create", readers)
	g.run("lun", "map", readers, "a", "--read-only")
	if a, b := c.owner("a"), c.owner("b"); a == b || a == g || b == g {
		t.Fatal("the volumes are not on the nodes that created them")
	}
	a, data, got := g.openLUN(target, 0, ""), bytes.Repeat([]byte("0123456"), 1<<19)[:2<<20], make([]byte, 2<<20)
	if err := a.Write(t.Context(), 0, data, false); err != nil {
		t.Fatal(err)
	}

	g.offload(a, "a", "b", unreachable) // not logged in there
	g.addCHAP(second, hypervisor, secret)
	b := g.openLUN(second, 0, secret)
	g.offload(a, "a", "b", unreachable) // this session has not proved the secret
	for _, name := range []string{target, second} {
		const register, reserve, clear, exclusiveAccess = 0, 1, 3, 3
		holder := g.path(name, hypervisor+"-2")
		holder.reserveOut(register, 0, 0, 1, 0)
		holder.reserveOut(reserve, exclusiveAccess, 1, 0, 0)
		g.offload(b, "a", "b", conflict)
		holder.reserveOut(clear, 0, 1, 0, 0)
	}
	g.offload(b, "a", "b", "good")
	if w := g.show("b").Watermarks; w.Object.LSN == 0 || w.Object.LSN < w.Local.LSN {
		t.Errorf("the copy was acknowledged below the destination's level: %+v", w)
	}
	if err := b.Read(t.Context(), 0, got); err != nil || !bytes.Equal(got, data) {
		t.Errorf("the copy differs: %v", err)
	}

	g.offload(g.openLUN(readers, 0, ""), "a", "a", protected)
	for name, at := range map[string]string{"ReadOnly.ReadOnlySBC": readers, "ExtendedCopy.Simple": target, "ReceiveCopyResults.CopyStatus": target} {
		if got, text := suiteTest(t, nil, name, []string{g.url(at, 0)}); got != passed {
			t.Errorf("%s: %s\n%s", name, got, text)
		}
	}
	g.run("volume", "create", "c", "--size", "16MiB", "--target", readers)
	must(t, "qemu-img", "convert", "-C", "-n", "-f", "raw", g.url(readers, 0), g.url(readers, 1))
	must(t, "qemu-img", "compare", "-f", "raw", "-F", "raw", g.url(readers, 0), g.url(readers, 1))

	g.run("volume", "set", "a", "--max-bandwidth", "4MiB/s", "--burst", "100ms")
	g.until("the owner throttles forwarded reads", func() error {
		if err := a.Read(t.Context(), 0, got); err != nil || g.show("a").ThrottledSeconds == 0 {
			return fmt.Errorf("not throttled: %v", err)
		}
		return nil
	})
}

// A session reaches another target only with a secret that it has proved, and that this target accepts.
func TestCopyOffloadDuringCHAPRotation(t *testing.T) {
	t.Parallel()
	const second, secretA, secretB, next = target + "-2", "secret-of-a-1", "secret-of-b-1", "next-secret-1"
	const unreachable = "sense A"
	g := newGateway(t).start()
	g.run("volume", "create", "a", "--size", "2MiB", "--target", target)
	g.run("volume", "create", "b", "--size", "2MiB", "--target", second)
	g.addCHAP(target, hypervisor, secretA)
	g.addCHAP(second, hypervisor, secretB)
	before := g.openLUN(target, 0, secretA)
	g.openLUN(second, 0, secretB)

	g.run("acl", "rotate", target, hypervisor, "--chap-secret-file", g.secretFile(secretB))
	g.offload(before, "b", "a", unreachable)
	g.offload(g.openLUN(target, 0, secretA), "b", "a", unreachable)
	after := g.openLUN(target, 0, secretB)
	g.offload(after, "b", "a", "good")
	g.run("acl", "rotate", target, hypervisor, "--finish")
	g.offload(before, "a", "a", "good") // the session lives on
	g.offload(before, "b", "a", unreachable)
	g.offload(before, "a", "b", unreachable)

	g.run("acl", "rotate", second, hypervisor, "--chap-secret-file", g.secretFile(next))
	g.offload(after, "b", "a", "good")
	g.run("acl", "rotate", second, hypervisor, "--finish")
	g.offload(after, "b", "a", unreachable)
}

func (l *linux) copyOffload(transport string) {
	out := l.run(transport, `
from=$(enter)
until_true 60 disk $transport $target 1
to=$(disk $transport $target 1)
generic() { echo /dev/$(ls /sys/block/${1##*/}/device/scsi_generic); } # for a disk, sg_xcopy needs udev
sg_inq $from | grep 3PC
sg_vpd -p tpc $from
for side in --on_dst --on_src; do
	head -c 2M /dev/urandom >/run/a
	dd if=/run/a of=$from bs=1M oflag=direct status=none
	sg_xcopy if=$(generic $from) of=$(generic $to) bs=512 seek=2048 count=4096 $side 2>&1
	dd if=$to bs=1M skip=1 count=2 iflag=direct status=none | cmp - /run/a
done
`)
	for _, want := range []string{"3PC=1", "Maximum segment descriptor count: 8", "Maximum segment length: 33554432"} {
		if !strings.Contains(out, want) {
			l.t.Errorf("missing %q", want)
		}
	}
}
