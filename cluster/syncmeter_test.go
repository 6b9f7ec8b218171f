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

func TestSteadySyncTime(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		const fast, slow = time.Millisecond, time.Second
		var s syncMeter
		sync := func(times ...time.Duration) {
			for _, d := range times {
				_ = s.measure(1, func() error { time.Sleep(d); return nil })
			}
		}
		expect := func(when string, want time.Duration) {
			if got := s.steady(); got != want {
				t.Errorf("%s: the steady time is %v, want %v", when, got, want)
			}
		}
		sync(fast, fast, fast)
		for range 2 {
			for range 3 {
				go sync(slow)
			}
			time.Sleep(slow + fast)
			expect("after a stall that has delayed several operations", fast)
		}
		time.AfterFunc(slow/2, func() { expect("during the third slow operation", slow/2) })
		sync(slow)
		expect("after it", slow)
		sync(10 * slow)
		expect("after a stall of a slow disk", slow)
		sync(slow, fast, slow, fast, slow, fast)
		expect("while slow and fast operations alternate", slow)
		time.Sleep(slowSyncMemory)
		expect("once the slow ones are old", fast)
	})
}
