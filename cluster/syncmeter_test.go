package cluster

import (
	"testing"
	"time"
)

func TestSyncMeter(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		var s syncMeter
		sync := func(d time.Duration) { _ = s.measure(2, func() error { time.Sleep(2 * d); return nil }) }
		expect := func(when string, estimate, sustained time.Duration) {
			if s.estimate() != estimate || s.sustained() != sustained {
				t.Errorf("%s: estimate %v and sustained %v, want %v and %v", when, s.estimate(), s.sustained(), estimate, sustained)
			}
		}
		time.AfterFunc(time.Second, func() { expect("during a slow write", time.Second/2, 0) })
		sync(time.Second)
		expect("after it", time.Second, 0)
		sync(time.Millisecond)
		expect("after a fast one", time.Millisecond, time.Millisecond)
		sync(time.Second)
		sync(time.Millisecond)
		expect("while slow and fast ones alternate", time.Second, time.Millisecond)
		for range 8 {
			sync(time.Millisecond)
		}
		expect("after many fast ones", time.Millisecond, time.Millisecond)

		sync(time.Second)
		time.AfterFunc(time.Second, func() { expect("during a second slow write", time.Second, time.Second/2) })
		sync(time.Second)
		time.Sleep(slowSyncMemory)
		expect("while no newer sync is known", time.Second, time.Second)
		sync(time.Millisecond)
		expect("once the slow ones are old", time.Millisecond, time.Millisecond)
	})
}
