package cache

import (
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A host keeps 16 writes in flight, which take three times CommandWait to upload. Like QEMU, it
// repeats a busy write seven times, after random pauses.
func TestRepeatedWritesKeepTheirPlace(t *testing.T) {
	const depth, block, writes, attempts = 16, 32 << 10, 400, 8
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		o := w.options(t)
		o.DirtyBudget = 1 << 20
		o.Events = func(e Event) {
			if e.Type == "contract_unmet" && !strings.Contains(e.Text, "hosts write faster") {
				t.Errorf("the event does not name the cause: %s", e.Text)
			}
		}
		e, err := Open(t.Context(), o)
		succeed(t, err)
		defer closeEngine(t, e)
		cfg := w.config("v", 1)
		cfg.SizeBytes = writes * block
		cfg.Bucket = &thinLink{Bucket: gateBucket{w.bucket, w}, rate: depth * block / int64(3*o.CommandWait.Seconds())}
		v := create(t, e, cfg)
		var next, busy atomic.Int64
		var host sync.WaitGroup
		for i := range uint64(depth) {
			host.Go(func() {
				random := rand.New(rand.NewPCG(i, 0))
				for n := next.Add(1) - 1; n < writes; n = next.Add(1) - 1 {
					err := ErrBusy
					for attempt := 0; attempt < attempts && errors.Is(err, ErrBusy); attempt++ {
						time.Sleep(time.Duration(random.IntN(1e9)))
						err = tryPut(t.Context(), v, n*block, block, 1, false)
						busy.Add(int64(min(attempt, 1)))
					}
					if err != nil {
						t.Errorf("write %d: %v", n, err)
						return
					}
				}
			})
		}
		host.Wait()
		if busy.Load() < writes {
			t.Errorf("only %d attempts were busy", busy.Load())
		}
	})
}
