package iscsi

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/iser/scsi"
)

func TestBatchesStayInlineWhileFastOnAverage(t *testing.T) {
	const hit, send, device = 8 * time.Microsecond, 150 * time.Microsecond, 120 * time.Microsecond
	var u turn
	fastBatches := func() {
		t.Helper()
		for range 10 {
			for range 15 {
				u.observe(hit, true, false)
			}
			u.observe(send, true, false)
		}
		if u.apart != 0 || u.wary != 0 {
			t.Fatal("sending responses moved fast commands to workers")
		}
	}
	fastBatches()
	for _, reads := range []int{3, 1} { // once the medium is known to be slow, one read confirms it
		for range reads {
			u.observe(device, true, false)
		}
		if u.apart != apartFor {
			t.Fatalf("commands stay inline after %d reads from a device", reads)
		}
		u.apart = 0
	}
	u.observe(8*hit, true, false) // with cold caches
	fastBatches()
}

// handOffs runs commands on a receiver, and returns how many had another goroutine receive.
func handOffs(commands int, solitary bool, command func(*taskContext)) (n int) {
	c := &conn{srv: &Server{workers: newWorkers()}}
	for range commands {
		idle := &worker{next: make(chan job, 1)}
		c.srv.workers.idle = []*worker{idle}
		c.turn.n.Store(1)
		var ctx taskContext
		ctx.receiver.Store(c)
		ctx.solitary.Store(solitary)
		command(&ctx)
		n += len(idle.next)
	}
	return n
}

func TestOnlySolitarySyncsStayOnTheReceiver(t *testing.T) {
	const commands = 4 * soloAfter
	quorum := func(ctx *taskContext) {
		scsi.WillSync(ctx)
		ctx.Done()
	}
	for _, c := range []struct {
		name     string
		solitary bool
		command  func(*taskContext)
		want     int
	}{
		{"a sync that asks for Done", true, quorum, commands / soloAfter},
		{"the same among other commands", false, quorum, commands},
		{"an unannounced wait", true, func(ctx *taskContext) { ctx.Done() }, commands},
		{"a long wait after a sync", true, func(ctx *taskContext) { quorum(ctx); scsi.WillWait(ctx) }, commands},
	} {
		if got := handOffs(commands, c.solitary, c.command); got != c.want {
			t.Errorf("%s: %d of %d commands were handed off, want %d", c.name, got, commands, c.want)
		}
	}
}

// I8: the watch does not expire while commands come and go, and relieves a receiver in time wherever its
// command falls in the period.
func TestWatchExpiresOnlyForLongCommands(t *testing.T) {
	for before := range 25 {
		synctest.Test(t, func(t *testing.T) {
			idle := &worker{next: make(chan job, 1)}
			c := &conn{srv: &Server{workers: &workers{idle: []*worker{idle}}}}
			u := &c.turn
			u.init(c)
			for range before {
				n, _ := u.watch()
				time.Sleep(time.Millisecond)
				synctest.Wait()
				if u.due.Load() == 0 || !u.n.CompareAndSwap(n, n+1) {
					t.Fatal("the watch has expired during commands of 1 ms")
				}
			}
			u.watch()
			time.Sleep(watchTimeout)
			synctest.Wait()
			if len(idle.next) == 0 {
				t.Errorf("after %d short commands, a long one keeps the receiver for over %v", before, watchTimeout)
			}
		})
	}
}
