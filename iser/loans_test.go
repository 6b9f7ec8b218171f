package iser_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/isergate/isergate/iser"
	"github.com/isergate/isergate/iser/internal/rdmatest"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/iscsi/pdu"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

// E1: a read's memory is released only after its completion, or after its queue pair has closed,
// however the task or the connection ends. The rig overwrites released memory, and the strict
// provider fails the test if the memory of a request in flight changes.
func TestLoanOutlastsTheAdapter(t *testing.T) {
	manage := func(c *client, f pdu.TaskFunction, task pdu.TaskTag) {
		c.manage(f, task)
		_, _ = c.tryRead() // the response, or the end of the connection
		c.qp.Disconnect()
	}
	for _, way := range []struct {
		name string
		end  func(r *rig, c *client, read pdu.TaskTag)
	}{
		{"abort", func(_ *rig, c *client, read pdu.TaskTag) { manage(c, pdu.AbortTask, read) }},
		{"reset", func(_ *rig, c *client, _ pdu.TaskTag) { manage(c, pdu.LogicalUnitReset, 0) }},
		{"logout", func(_ *rig, c *client, _ pdu.TaskTag) {
			p := pdu.LogoutRequest{Immediate: true, Reason: pdu.CloseSession, ITT: c.tag(), CmdSN: c.cmdSN, ExpStatSN: c.stat}
			var h pdu.Header
			p.Encode(&h)
			c.write(head{}, &h, nil)
		}},
		{"connection loss", func(_ *rig, c *client, _ pdu.TaskTag) { c.qp.Disconnect() }},
		{"new login", func(r *rig, _ *client, _ pdu.TaskTag) { r.dial(dialing{}).tryLogin(normalKeys...) }},
	} {
		for _, read := range []struct {
			name  string
			size  int
			waits bool // the read has several steps, and its task waits for the first
		}{{"small", 4 << 10, false}, {"large", 256 << 10, false}, {"in steps", 2 << 20, true}} {
			t.Run(way.name+" "+read.name, func(t *testing.T) {
				t.Parallel()
				r := newRig(t, func(r *rig, i *iscsi.Options, o *iser.Options) {
					r.limits, i.AbortWait, o.ReadTimeout = &rdmatest.SmallLimits, 50*time.Millisecond, 10*patience
				})
				exposed := min(read.size, 1<<20) // no further step is reached
				want := pattern(1, exposed)
				c := r.ready(dialing{})
				c.good(write16(0, exposed/512), 0, want)
				r.strict.HoldCompletions()
				cmd := c.command(read16(0, read.size/512), exposed, nil, 0, func(p *pdu.SCSICommand, _ *head) { p.EDTL = uint32(read.size) })
				if read.waits {
					await(t, "the task waits for a completion", r.strict.AwaitsSends)
				} else if got := c.finish(cmd); !bytes.Equal(got.data, want) {
					t.Error("the read returned other data")
				}
				way.end(r, c, cmd.itt)
				await(t, "the memory is released", func() bool { return r.lent.Usage().UsedBytes == 0 })
			})
		}
	}
}

// The same holds when the connection gives up on a host that acknowledges nothing.
func TestLoanOutlastsTheAdapterAtATimeout(t *testing.T) {
	for _, size := range []int{4 << 10, 256 << 10} {
		r := newRig(t, func(r *rig, _ *iscsi.Options, o *iser.Options) {
			r.limits, o.ReadTimeout = &rdmatest.SmallLimits, 50*time.Millisecond
		})
		c := r.ready(dialing{})
		r.strict.HoldCompletions()
		c.command(read16(0, size/512), size, nil, 0)
		c.closed()
		await(t, "the memory is released", func() bool { return r.lent.Usage().UsedBytes == 0 })
	}
}

// A lone large read ends without a wait. Its completion is awaited only once another command may need
// its memory.
func TestLoneLargeReadIsLent(t *testing.T) {
	const size = 256 << 10
	var g *gate
	r := newRig(t, func(r *rig, _ *iscsi.Options, o *iser.Options) {
		r.limits, o.ReadTimeout, g = &rdmatest.SmallLimits, 10*patience, r.gate(scsitest.OpReserve)
	})
	c := r.ready(dialing{})
	idle := func() bool { return r.srv.Sessions()[0].Running == 0 && !r.strict.AwaitsSends() }
	await(t, "the session is idle", idle)
	r.strict.HoldCompletions()
	c.good(read16(0, size/512), size, nil)
	await(t, "the read ends before its completion", idle)
	if used := r.lent.Usage().UsedBytes; used != size {
		t.Errorf("%d bytes are lent, want %d", used, size)
	}
	c.command(write16(0, 8), 0, pattern(1, 4096), 4096)
	<-g.entered
	await(t, "the connection waits for the loan", r.strict.AwaitsSends)
	c.qp.Disconnect()
}
