package e2e

import (
	"bytes"
	"context"
	bigendian "encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/oracle"
	"github.com/isergate/isergate/iser/lab"
)

// lun opens LUN 0 of the test's target over this node alone.
func (g *gatewayProcess) lun(name string) *initiator.LUN {
	g.t.Helper()
	s, err := initiator.Dial(g.t.Context(), g.options(overTCP, name, crashTarget))
	if err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(s.Kill)
	var l *initiator.LUN
	err = insist(g.t.Context(), func() error {
		l, err = s.OpenLUN(g.t.Context(), 0)
		return err
	})
	if err != nil {
		g.t.Fatal(err)
	}
	return l
}

// pathStates returns the access states of all paths, as one of them tells them.
func pathStates(t *testing.T, l *initiator.LUN) (states []byte) {
	t.Helper()
	b := make([]byte, 256)
	r, err := l.Do(t.Context(), []byte{0xA3, 0x0A, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0}, nil, b)
	if err != nil {
		t.Fatal(err)
	}
	for b = b[4:r.Transferred]; len(b) >= 8; b = b[8+4*int(b[7]):] {
		states = append(states, b[0]&0xF)
	}
	return states
}

// patient is a unit whose initiator knows one path and does not give it up: while that is not ready, because its node is cut off, it tries again. What was answered has no effect any more.
type patient struct{ oracle.Unit }

func insist(ctx context.Context, do func() error) error {
	for {
		var status *initiator.StatusError
		err := do()
		if !errors.As(err, &status) || status.Sense.Key != initiator.KeyNotReady {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(10 * time.Millisecond):
		}
	}
}

func (p patient) Read(ctx context.Context, lba uint64, b []byte) error {
	return insist(ctx, func() error { return p.Unit.Read(ctx, lba, b) })
}

func (p patient) Write(ctx context.Context, lba uint64, b []byte, fua bool) error {
	return insist(ctx, func() error { return p.Unit.Write(ctx, lba, b, fua) })
}

func (p patient) Flush(ctx context.Context) error {
	return insist(ctx, func() error { return p.Unit.Flush(ctx) })
}

func (p patient) Unmap(ctx context.Context, ranges ...initiator.Range) error {
	return insist(ctx, func() error { return p.Unit.Unmap(ctx, ranges...) })
}

func (p patient) WriteSame(ctx context.Context, lba uint64, count uint32, block []byte, unmap bool) error {
	return insist(ctx, func() error { return p.Unit.WriteSame(ctx, lba, count, block, unmap) })
}

// An initiator has a volume by any node, whoever serves it: much data at once, reservations, resets, and what it wrote while the node that serves the volume is killed.
func TestForwardedWrites(t *testing.T) {
	if testing.Short() {
		t.Skip("TestNemesis forwards too")
	}
	t.Parallel()
	rounds, rng := crashRounds(t, testtier.Soak.Pick(1, 10))
	c := newCluster(t, 3, longLease)
	owner, ctx := c.owner("crash"), t.Context()
	paths := []*initiator.LUN{owner.lun("iqn.2026-11.com.example:a")}
	for _, g := range c.all {
		if g != owner {
			paths = append(paths, g.lun("iqn.2026-11.com.example:a"))
		}
	}
	for _, l := range paths {
		c.until("one path is active/optimized, the others active/non-optimized", func() bool {
			states := pathStates(t, l)
			slices.Sort(states)
			return bytes.Equal(states, []byte{0, 1, 1})
		})
	}

	const size = 1 << 20
	var wg sync.WaitGroup
	for w := range 12 {
		wg.Go(func() {
			for round := range 3 {
				b, lba := bytes.Repeat([]byte{byte(16*round + w + 1)}, size), uint64(w)*size/uint64(paths[0].BlockSize)
				err := patient{paths[1+(w+round)%2]}.Write(ctx, lba, b, round == 1)
				for _, l := range paths {
					got := make([]byte, size)
					if err = errors.Join(err, patient{l}.Read(ctx, lba, got)); err != nil || !bytes.Equal(got, b) {
						t.Errorf("1 MiB written by another node: %v, or it reads as something else", err)
						return
					}
				}
			}
		})
	}
	wg.Wait()

	// A reservation that was made by one node holds at the others.
	out := func(l *initiator.LUN, action, kind byte, key, actionKey uint64) {
		t.Helper()
		list := bigendian.BigEndian.AppendUint64(bigendian.BigEndian.AppendUint64(nil, key), actionKey)
		c.until("the reservation is changed", func() bool { // it is repeated if a slow machine has cost a connection between the nodes
			_, err := l.Do(ctx, []byte{0x5F, action, kind, 0, 0, 0, 0, 0, 24, 0}, append(list, 0, 0, 0, 0, 0, 0, 0, 0), nil)
			var status *initiator.StatusError
			if err != nil && !(errors.As(err, &status) && status.Status == initiator.CheckCondition) {
				t.Fatal(err)
			}
			return err == nil
		})
	}
	writes := func(what string, want ...initiator.Status) {
		t.Helper()
		for i, l := range paths {
			var status initiator.StatusError
			if err := (patient{l}).Write(ctx, 0, make([]byte, l.BlockSize), false); err != nil {
				if s := (*initiator.StatusError)(nil); !errors.As(err, &s) {
					t.Fatal(err)
				} else {
					status = *s
				}
			}
			if status.Status != want[i] {
				t.Errorf("%s: path %d: a write ends with %v, want %v", what, i, status.Status, want[i])
			}
		}
	}
	const ignoreKey, reserve, clearAll, exclusive, conflict = 6, 1, 3, 3, initiator.ReservationConflict
	out(paths[1], ignoreKey, 0, 0, 5)
	out(paths[1], reserve, exclusive, 5, 0)
	writes("reserved by a path that forwards", conflict, initiator.Good, conflict)
	out(paths[1], clearAll, 0, 5, 0)
	writes("cleared", initiator.Good, initiator.Good, initiator.Good)
	c.until("LOGICAL UNIT RESET by another node", func() bool { return paths[2].Session().LUNReset(ctx, 0) == nil })

	if err := (patient{paths[2]}).Unmap(ctx, initiator.Range{Blocks: uint32(paths[2].Blocks)}); err != nil { // the writer begins with zeros
		t.Fatal(err)
	}
	h := newHistory(t, rng)
	var acked uint64
	var pause time.Duration
	for range rounds {
		owner = c.owner("crash")
		c.via = c.all[(slices.Index(c.all, owner)+1+rng.IntN(2))%3]
		l := c.through(h, rng, owner.kill)
		for _, g := range c.all {
			if c.via = g; g != owner {
				if err := h.Rebase(judge(t, c.opener(), h, oracle.KeepAcked)); err != nil {
					t.Fatal(err)
				}
			}
		}
		acked, pause = acked+l.Acknowledged, max(pause, l.pause)
		owner.start()
		c.inSync("crash", 3)
	}
	t.Logf("campaign: %d owners killed under writes that other nodes forwarded: %d acknowledged operations checked, 0 lost, none failed; the longest time without one was %v", rounds, acked, pause.Round(time.Millisecond))
}

// A node is suspended with writes in its sockets. When it runs again, they take no effect, also if it holds its lease still: their initiator may have gone on by another node, and have written something newer.
func TestSuspendedForwarder(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	owner := c.owner("crash")
	via := c.all[(slices.Index(c.all, owner)+1)%3]
	a, b := patient{owner.lun("iqn.2026-11.com.example:a")}, via.lun("iqn.2026-11.com.example:a")
	fill := func(x byte) []byte { return bytes.Repeat([]byte{x}, int(b.BlockSize)) }
	const blocks = 32
	for lba := range uint64(blocks) {
		if err := (patient{b}).Write(t.Context(), lba, fill(1), false); err != nil {
			t.Fatal(err)
		}
	}
	resume := func() { _ = via.cmd.Process.Signal(syscall.SIGCONT) }
	defer resume()
	if err := via.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	c.until("it stands still", func() bool { // on a busy machine some of its threads run on for a while
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", via.cmd.Process.Pid))
		return err == nil && bytes.Contains(stat, []byte(") T "))
	})
	time.AfterFunc(3200*time.Millisecond, resume) // long enough to be noticed
	var wg sync.WaitGroup
	for lba := range uint64(blocks) {
		wg.Go(func() {
			if err := b.Write(t.Context(), lba, fill(2), false); err == nil {
				t.Errorf("block %d: the write was acknowledged", lba)
			}
		})
	}
	wg.Wait()
	for lba := range uint64(blocks) {
		got := fill(0)
		if err := a.Read(t.Context(), lba, got); err != nil || got[0] != 1 {
			t.Errorf("block %d: %v, and %d was written", lba, err, got[0])
		}
	}
}

// Linux's own initiator, logged in to one node alone, keeps its disk and its data when the node that serves the volume is killed. With ISERGATE_LAB=1.
func TestLinuxForwarded(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	guest := bootGuest(t, lab.Options{})
	c := newCluster(t, 3)
	owner := c.owner("crash")
	via := c.all[(slices.Index(c.all, owner)+1)%3]
	l := &linux{guest, t, via}
	guest.Run("rnic; initiator")
	script := func(s string) string {
		return strings.ReplaceAll(l.script("tcp", s), linuxTarget, crashTarget)
	}
	guest.Run(script("modprobe scsi_dh_alua; enter; until_true 60 eval \"dmesg | grep 'alua: port group .* state N'\""))
	fio := guest.Start(script("verified $(disk $transport $target) --rw=randrw --bs=64k --size=12m --iodepth=8 --name=x --time_based --runtime=30"))
	before := via.show("crash").Watermarks.Acked.LSN
	c.until("it writes", func() bool { return via.show("crash").Watermarks.Acked.LSN > before+100 })
	owner.kill()
	t.Log(fio.Wait())
	seen := "dmesg | grep -A9 'access state changed'"
	if c.owner("crash") == via { // the kernel logs a port group only if its state differs
		seen += " | grep 'alua: port group'"
	}
	t.Log(guest.Run(script("until_true 120 eval \"" + seen + "\"; ! dmesg | grep 'I/O error'")))
}
