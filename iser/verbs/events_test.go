//go:build verbs && cgo

package verbs

import (
	"runtime"
	"testing"
)

// VB4: a queue has no goroutine that would have to wake its waiter.
func TestQueuesHaveNoGoroutines(t *testing.T) {
	const queues = 16
	d, _, _ := adapter(t)
	before := runtime.NumGoroutine()
	for range queues {
		cq, err := d.CreateCQ(1)
		if err != nil {
			t.Fatal(err)
		}
		defer cq.Close()
	}
	if n := runtime.NumGoroutine() - before; n >= queues {
		t.Errorf("%d queues have started %d goroutines, want none", queues, n)
	}
}

func TestBusyWaiterYieldsOnce(t *testing.T) {
	for _, c := range []struct {
		name  string
		waits []int // completions of each wait since the last sleep
		want  int
	}{
		{"a lone command", []int{1}, 0},
		{"one batch", []int{32}, 0},
		{"one batch and more", []int{32, 1}, 1},
		{"commands in a row", []int{1, 1, 1, 1, 1, 1, 1, 1, 1, 1}, 1},
	} {
		var w channelWaiter
		yields := 0
		for _, n := range c.waits {
			if w.turnsBusy(n) {
				yields++
			}
		}
		if yields != c.want {
			t.Errorf("%s: %d yields, want %d", c.name, yields, c.want)
		}
	}
}

func TestFruitlessSpinsBecomeRare(t *testing.T) {
	pause := 0
	for _, want := range []int{8, 16, 32, 64, 64} {
		pause = nextPause(pause, false)
		if pause != want {
			t.Errorf("a fruitless spin is followed by %d waits without one, want %d", pause, want)
		}
	}
	if pause = nextPause(pause, true); pause != 0 {
		t.Errorf("a successful spin is followed by %d waits without one, want 0", pause)
	}
}
