package iser_test

import (
	"bytes"
	"context"
	"testing"

	"github.com/isergate/isergate/iser"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/iscsi/pdu"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

// heldCommand starts commands of 64 KiB until one is held. A command that took long makes the next ones the business of workers.
func heldCommand(h *scsitest.Hold, c *client) sent {
	c.t.Helper()
	for range 1000 {
		var s sent
		if h.Op == scsitest.OpRead {
			s = c.command(read16(0, 128), 65536, nil, 0)
		} else {
			s = c.command(write16(0, 128), 0, pattern(1, 65536), 8192)
		}
		if <-h.Entered {
			return s
		}
		if res := c.finish(s); res.status != scsi.Good {
			c.t.Fatal(res.status)
		}
	}
	c.t.Fatal("no command was executed by the receiver")
	return sent{}
}

// I8 of iser/iscsi: while a command that the receiver executes waits, for whatever and however, its connection is received: other commands run,
// with data of theirs, pings are answered, and it can be aborted.
func TestAloneCommandWaits(t *testing.T) {
	for _, op := range []scsitest.Op{scsitest.OpRead, scsitest.OpReserve} {
		for _, how := range scsitest.Stalls {
			t.Run(string(op)+" "+string(how), func(t *testing.T) {
				var h *scsitest.Hold
				r := newRig(t, func(r *rig, _ *iscsi.Options, _ *iser.Options) { h = r.medium.Hold(op, how, nil) })
				c := r.ready(dialing{})
				for range 2 { // and the next one that is alone is executed the same way
					h.Open = make(chan struct{})
					h.Held.Store(false)
					s := heldCommand(h, c)
					c.ping()
					data := pattern(2, 65536)
					c.good(write16(256, 128), 0, data)
					if res := c.good(read16(256, 128), len(data), nil); !bytes.Equal(res.data, data) {
						t.Error("read something else")
					}
					tag := c.manage(pdu.AbortTask, s.itt)
					if how != scsitest.InSelect {
						c.ping() // whose answer is not that of the function
						close(h.Open)
					}
					in, want := c.read(), pdu.FunctionComplete
					if how != scsitest.InSelect && in.h.ITT() == s.itt { // it ended before the function began
						in, want = c.read(), pdu.TaskDoesNotExist
					}
					var res pdu.TaskResponse
					if err := res.Decode(&in.h); err != nil || res.ITT != tag || res.Response != want {
						t.Errorf("ABORT TASK: %v", in.h.String())
					}
					if s.in != nil {
						s.in.free()
					} else {
						s.out.free()
					}
					c.ping()
				}
			})
		}
	}
}

// A medium that does not answer: the connection breaks and is found broken, and a stop takes its time, as if a worker executed the command.
func TestAloneCommandNeverEnds(t *testing.T) {
	for _, how := range []scsitest.Stall{scsitest.Announced, scsitest.Unsaid} {
		t.Run(string(how), func(t *testing.T) {
			var h *scsitest.Hold
			r := newRig(t, func(r *rig, _ *iscsi.Options, _ *iser.Options) { h = r.medium.Hold(scsitest.OpRead, how, nil) })
			c := r.ready(dialing{})
			heldCommand(h, c)
			c.qp.Disconnect()
			await(t, "the connection is gone", func() bool { return len(r.srv.Sessions()[0].Connections) == 0 })
			// Earlier commands may still be ending after their responses.
			await(t, "only the held command is in progress", func() bool { return r.srv.Sessions()[0].Running == 1 })
			ctx, cancel := context.WithCancel(context.Background())
			cancel()
			stopped := make(chan error, 1)
			go func() { stopped <- r.srv.Shutdown(ctx) }()
			close(h.Open)
			<-stopped
			await(t, "the session is gone", func() bool { return len(r.srv.Sessions()) == 0 })
		})
	}
}
