package fair

import (
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
)

// On one processor, a goroutine whose descriptor became readable runs within a few yields.
// There are exceptions, because a thread of the runtime can poll first and then be preempted.
func TestYieldPollsTheNetwork(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	var received atomic.Int64
	go func() {
		for b := make([]byte, 1); ; received.Add(1) {
			if _, err := r.Read(b); err != nil {
				return
			}
		}
	}()
	const messages = 200
	late := 0
	for sent := int64(1); sent <= messages; sent++ {
		if _, err := w.Write([]byte{0}); err != nil {
			t.Fatal(err)
		}
		yields := 0
		for ; received.Load() < sent; yields++ {
			yield()
		}
		if yields > 5 {
			late++
		}
	}
	if late > messages/10 {
		t.Errorf("%d of %d messages took over 5 yields", late, messages)
	}
}

func TestManyYieldersShareFewDescriptors(t *testing.T) {
	open := func() int {
		all, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			t.Fatal(err)
		}
		return len(all)
	}
	before := open()
	var yielders sync.WaitGroup
	for range 100 * cap(pipes) {
		yielders.Go(func() {
			for range 10 {
				yield()
			}
		})
	}
	yielders.Wait()
	if more := open() - before; more > 2*cap(pipes) {
		t.Errorf("%d more descriptors are open", more)
	}
}
