package iscsi

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestHeartbeatFillsOnlySilentWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var beats atomic.Int32
		h := &heartbeat{interval: time.Second}
		h.beat = func() {
			beats.Add(1)
			h.sent.Add(1)
		}
		expect := func(want int32, when string) {
			t.Helper()
			synctest.Wait()
			if got := beats.Swap(0); got != want {
				t.Errorf("%d heartbeats %s, want %d", got, when, want)
			}
		}
		for range 2 {
			h.begin()
			h.begin()
			time.Sleep(10 * time.Second)
			expect(5, "while two commands wait")
			h.end()
			for range 20 {
				h.sent.Add(1)
				time.Sleep(400 * time.Millisecond)
			}
			expect(0, "while other PDUs are sent")
			h.end()
			time.Sleep(10 * time.Second)
			expect(0, "while nothing waits")
		}
	})
}
