package e2e

import (
	"context"
	"testing"
	"time"

	"github.com/isergate/isergate/iser/initiator/oracle"
)

// A gateway that serves a volume alone begins a cluster: the volume goes on with all that was written, in its journal and in its bucket, and does so after a restart.
func TestGatewayBeginsCluster(t *testing.T) {
	t.Parallel()
	_, rng := crashRounds(t, 1)
	g := newGatewayOn(t, "", smallCache, "--open", "--cluster-listen", freeAddress(t))
	g.fixPortal()
	g.start()
	g.run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget)
	h := newHistory(t, rng)
	write := func() {
		t.Helper()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		_, before := h.Counts()
		_, err := oracle.Run(ctx, g.opener(crashTarget, 0), oracle.Options{
			History: h, Workers: 8, Seed: rng.Uint64(), ZeroShare: 50, UnmapShare: 50, SameShare: 50, FlushShare: 50, ReadShare: 100,
			OnAck: func(n uint64) {
				if n > before+300 {
					cancel()
				}
			},
		})
		if err != nil && ctx.Err() == nil {
			t.Fatal(err)
		}
	}
	check := func() {
		t.Helper()
		for end := time.Now().Add(time.Minute); g.show("crash").State != "available" && time.Now().Before(end); {
			time.Sleep(50 * time.Millisecond)
		}
		if err := h.Crash(); err != nil { // what was under way may be there or not
			t.Fatal(err)
		}
		if err := h.Rebase(g.verify(h, 0, oracle.KeepAcked)); err != nil {
			t.Fatal(err)
		}
	}
	write()
	g.run("cluster", "init")
	check()
	write()
	g.kill()
	g.start()
	check()
}
