package tcp_test

import (
	"bytes"
	"context"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/iscsi/pdu"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

// heldCommand starts commands until one is held, and returns its tag. A command that took long makes the next ones the business of workers.
func heldCommand(h *scsitest.Hold, c *client) pdu.TaskTag {
	c.t.Helper()
	for range 1000 {
		var itt pdu.TaskTag
		if h.Op == scsitest.OpRead {
			itt = c.command(read16(0, 1), 512, nil, 0)
		} else {
			itt = c.command(write16(0, 1), 0, pattern(1, 512), 512)
		}
		if <-h.Entered {
			return itt
		}
		if res := c.finish(itt, nil); res.status != scsi.Good {
			c.t.Fatal(res.status)
		}
	}
	c.t.Fatal("no command was executed by the receiver")
	return 0
}

// I8: while a command that the receiver executes waits, for whatever and however, its connection is received: other commands run, with data
// of theirs, pings are answered, and it can be aborted.
func TestAloneCommandWaits(t *testing.T) {
	for _, op := range []scsitest.Op{scsitest.OpRead, scsitest.OpReserve, scsitest.OpCommit} {
		for _, how := range scsitest.Stalls {
			t.Run(string(op)+" "+string(how), func(t *testing.T) {
				var h *scsitest.Hold
				r := newRig(t, func(r *rig, _ *iscsi.Options) { h = r.medium.Hold(op, how, nil) })
				c := r.ready()
				for range 2 { // and the next one that is alone is executed the same way
					h.Open = make(chan struct{})
					h.Held.Store(false)
					itt := heldCommand(h, c)
					c.ping()
					data := pattern(2, 65536)
					c.good(write16(256, 128), 0, data)
					if res := c.good(read16(256, 128), len(data), nil); !bytes.Equal(res.data, data) {
						t.Error("read something else")
					}
					if how == scsitest.InSelect {
						if res := c.managed(c.manage(pdu.AbortTask, itt)); res.Response != pdu.FunctionComplete {
							t.Errorf("ABORT TASK: %v", res.Response)
						}
						c.ping()
						continue
					}
					tag := c.manage(pdu.LogicalUnitReset, pdu.ReservedTag)
					c.ping() // whose answer is not the reset's
					close(h.Open)
					head, _ := c.read()
					if head.ITT() == itt { // it ended before the reset began
						head, _ = c.read()
					}
					var res pdu.TaskResponse
					if err := res.Decode(&head); err != nil || res.ITT != tag || res.Response != pdu.FunctionComplete {
						t.Errorf("LOGICAL UNIT RESET: %v", head.String())
					}
					c.run(make([]byte, 6), 0, nil) // unit attention
				}
			})
		}
	}
}

// A command that the receiver executes gets its data: what it asks for, and what comes by itself.
func TestAloneCommandReceives(t *testing.T) {
	for _, keys := range [][]string{{"InitialR2T=Yes", "ImmediateData=No"}, {"InitialR2T=No", "FirstBurstLength=65536"}} {
		t.Run(keys[0], func(t *testing.T) {
			var alone atomic.Int32
			var started atomic.Bool
			r := newRig(t, func(r *rig, o *iscsi.Options) {
				o.UnsolicitedData = true
				r.medium.Before = func(_ context.Context, op scsitest.Op, _ scsi.Extent) error {
					if op == scsitest.OpReserve && strings.Contains(string(debug.Stack()), "executeTaken") {
						alone.Add(1)
					}
					started.Store(true)
					return nil
				}
			})
			c := r.ready(keys...)
			for i := 0; alone.Load() < 3; i++ {
				if i == 1000 {
					t.Fatal("no command was executed by the receiver")
				}
				data := pattern(i, 131072)
				started.Store(false)
				itt := c.command(write16(0, 256), 0, data, 0, func(p *pdu.SCSICommand) { p.Final = keys[0] == "InitialR2T=Yes" })
				if keys[0] == "InitialR2T=No" {
					// A command is not alone if its data is already waiting behind it.
					await(t, "the command starts", started.Load)
					c.dataOut(itt, pdu.ReservedTag, 0, data[:65536], 8192)
				}
				if res := c.finish(itt, data); res.status != scsi.Good {
					t.Fatalf("status %#x, sense %x", res.status, res.sense)
				}
				if got := r.medium.Bytes()[:len(data)]; !bytes.Equal(got, data) {
					t.Fatal("something else was written")
				}
			}
		})
	}
}

// An initiator that never had two commands in progress is served by the goroutine that receives, also while a command waits for a sync. The first time that there are two,
// neither is held up: each waits here until the other is there.
func TestSolitaryCommandsSync(t *testing.T) {
	var meet atomic.Bool
	both := make(chan struct{})
	r := newRig(t, func(r *rig, _ *iscsi.Options) {
		r.medium.Before = func(ctx context.Context, op scsitest.Op, _ scsi.Extent) error {
			if op != scsitest.OpCommit {
				return nil
			}
			scsi.WillSync(ctx)
			if meet.Load() {
				select {
				case both <- struct{}{}:
				case <-both:
				}
			}
			return nil
		}
	})
	c := r.ready()
	write := func(lba, i int) pdu.TaskTag { return c.command(write16(lba, 1), 0, pattern(i, 512), 512) }
	for round := range 20 {
		meet.Store(false)
		for i := range 40 {
			if res := c.finish(write(0, i), nil); res.status != scsi.Good {
				t.Fatalf("status %#x", res.status)
			}
		}
		meet.Store(true)
		a, b := write(0, round), write(1, round)
		done := map[pdu.TaskTag]bool{}
		for len(done) < 2 {
			head, _ := c.read()
			done[head.ITT()] = true
		}
		if !done[a] || !done[b] {
			t.Fatal("other commands were answered")
		}
	}
}

// A medium that does not answer: the connection can be logged out, breaks and is found broken, and its session is replaced or stopped as if
// a worker executed the command.
func TestAloneCommandNeverEnds(t *testing.T) {
	for _, how := range []scsitest.Stall{scsitest.Announced, scsitest.Unsaid} {
		begin := func(t *testing.T) (*rig, *client, *scsitest.Hold) {
			var h *scsitest.Hold
			r := newRig(t, func(r *rig, _ *iscsi.Options) { h = r.medium.Hold(scsitest.OpRead, how, nil) })
			c := r.ready("DefaultTime2Retain=0")
			heldCommand(h, c)
			return r, c, h
		}
		gone := func(r *rig) {
			await(r.t, "the session is gone", func() bool { return len(r.srv.Sessions()) == 0 })
		}
		t.Run("logout, "+string(how), func(t *testing.T) {
			r, c, h := begin(t)
			c.ping()
			p := pdu.LogoutRequest{Immediate: true, ITT: c.tag(), CmdSN: c.cmdSN, ExpStatSN: c.stat}
			var head pdu.Header
			p.Encode(&head)
			c.write(&head, nil)
			await(t, "the request was received", func() bool { return r.srv.Sessions()[0].Connections[0].Received >= 4 })
			close(h.Open)
			for {
				if head, _ := c.read(); head.Opcode() == pdu.OpLogoutResponse {
					break
				}
			}
			c.closed()
			gone(r)
		})
		t.Run("broken connection, "+string(how), func(t *testing.T) {
			r, c, h := begin(t)
			c.c.Close()
			await(t, "the connection is gone", func() bool { return len(r.srv.Sessions()[0].Connections) == 0 })
			// Earlier commands may still be ending after their responses.
			await(t, "only the held command is in progress", func() bool { return r.srv.Sessions()[0].Running == 1 })
			close(h.Open)
			gone(r)
			r.ready()
		})
		t.Run("shutdown, "+string(how), func(t *testing.T) {
			r, c, h := begin(t)
			ctx, cancel := context.WithCancel(context.Background())
			cancel()
			stopped := make(chan error, 1)
			go func() { stopped <- r.srv.Shutdown(ctx) }()
			c.closed()
			close(h.Open)
			<-stopped
			gone(r)
		})
	}
}
