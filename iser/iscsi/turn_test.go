package iscsi

import (
	"testing"
	"time"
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
