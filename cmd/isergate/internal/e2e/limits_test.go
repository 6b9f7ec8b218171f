package e2e

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
)

// At one command a second, a request that queued behind the backlog would see most of it finish.
func TestThrottledVolumeSharesItsSession(t *testing.T) {
	t.Parallel()
	const backlog = 300 // above the command window
	g, ctx := newGateway(t, "--open").start(), t.Context()
	for _, name := range []string{"slow", "fast"} {
		g.run("volume", "create", name, "--size", "16MiB", "--target", target)
	}
	g.fails(exitUsage, "at least 1MiB", "volume", "set", "slow", "--max-bandwidth", "100")
	g.fails(exitUsage, "positive", "volume", "set", "slow", "--max-iops", "-1")
	g.fails(exitUsage, "needs a limit", "volume", "set", "slow", "--burst", "5s")
	g.run("volume", "set", "slow", "--max-iops", "1")
	g.kill()
	slow := g.start().openLUN(target, 0, "")
	session := slow.Session()
	fast, err := session.OpenLUN(ctx, 1)
	if err != nil {
		t.Fatal(err)
	}
	var writers sync.WaitGroup
	var written atomic.Int32
	for range backlog {
		writers.Go(func() {
			if slow.Write(ctx, 0, make([]byte, 4096), false) == nil {
				written.Add(1)
			}
		})
	}
	g.until("the volume is throttled", func() error {
		if g.metric(`isergate_volume_throttled_seconds_total{volume="slow"}`) == "0" {
			return errors.New("not yet")
		}
		return nil
	})
	_, err = session.Ping(ctx, nil)
	if err = errors.Join(err, fast.Write(ctx, 0, make([]byte, 1<<20), false), slow.TestUnitReady(ctx)); err != nil || written.Load() > 60 {
		t.Errorf("other requests waited for %d throttled writes: %v", written.Load(), err)
	}
	other := g.openLUN(target, 0, "").Session()
	queued, err := other.Submit(ctx, 0, 0, []byte{0x28, 8: 1, 9: 0}, nil, make([]byte, 512))
	if err != nil {
		t.Fatal(err)
	}
	if result, err := other.AbortTask(ctx, queued); err != nil || result != 0 || written.Load() > 60 {
		t.Errorf("abort after %d writes: %v, %v", written.Load(), result, err)
	}
	g.run("volume", "set", "slow", "--max-iops", "0")
	if writers.Wait(); written.Load() != backlog {
		t.Errorf("%d of %d writes succeeded", written.Load(), backlog)
	}
}
