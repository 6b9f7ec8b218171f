package iser_test

import (
	"context"
	"testing"

	"github.com/isergate/isergate/iser"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/iscsi/pdu"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

// The whole window waits, and each write holds a receive. More pings follow than there are receives.
func TestPingsWhileTheWindowWaits(t *testing.T) {
	const window, length, immediate = 128, 16 << 10, 8192
	for _, op := range []scsitest.Op{scsitest.OpReserve, scsitest.OpCommit, scsitest.OpRead} {
		t.Run(string(op), func(t *testing.T) {
			var g *gate
			r := newRig(t, func(r *rig, _ *iscsi.Options, _ *iser.Options) { g = r.gate(op) })
			c := r.ready(dialing{})
			for i := range window {
				lba := i * length / 512
				if op == scsitest.OpRead {
					c.command(read16(lba, length/512), length, nil, 0)
				} else {
					c.command(write16(lba, length/512), 0, pattern(i, length), immediate)
				}
			}
			await(t, "all commands wait", func() bool { return len(g.entered) == window })
			for range 300 {
				c.ping()
			}
			logout := pdu.LogoutRequest{Immediate: true, Reason: pdu.CloseSession, ITT: c.tag(), CmdSN: c.cmdSN, ExpStatSN: c.stat}
			var h pdu.Header
			logout.Encode(&h)
			c.write(head{}, &h, nil)
			for in := c.read(); in.h.Opcode() != pdu.OpLogoutResponse; in = c.read() {
				if in.h.Opcode() != pdu.OpNopIn { // which reopens the window
					t.Fatalf("%v instead of a Logout Response", in.h.Opcode())
				}
			}
			if n := r.medium.Open(); n != 0 {
				t.Errorf("%d commands outlive the logout", n)
			}
		})
	}
}

// slowBatches is a medium whose batches do not start until open is closed.
type slowBatches struct {
	scsi.Medium
	starting, open chan struct{}
	ready          func(reached bool)
}

func (m *slowBatches) Reserve(ctx context.Context, e scsi.Extent) (scsi.Landing, error) {
	l, err := m.Medium.Reserve(ctx, e)
	return slowBatchLanding{l, m}, err
}

func (m *slowBatches) Start() {
	close(m.starting)
	<-m.open
	m.ready(true)
}

type slowBatchLanding struct {
	scsi.Landing
	medium *slowBatches
}

func (l slowBatchLanding) Submit(_ bool, ready func(reached bool)) scsi.Batch {
	l.medium.ready = ready
	return l.medium
}

func TestPingsWhileACommitStarts(t *testing.T) {
	m := &slowBatches{starting: make(chan struct{}), open: make(chan struct{})}
	r := newRig(t, func(r *rig, _ *iscsi.Options, _ *iser.Options) { m.Medium, r.unit = r.medium, m })
	c := r.ready(dialing{})
	write := c.command(write16(0, 8), 0, pattern(1, 4096), 4096)
	<-m.starting
	func() {
		defer close(m.open)
		c.ping()
	}()
	if res := c.finish(write); res.status != scsi.Good {
		t.Errorf("status %v", res.status)
	}
}
