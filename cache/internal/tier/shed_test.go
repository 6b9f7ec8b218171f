package tier

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestBusyDependsOnTheRateAndTheCostOfCopying(t *testing.T) {
	for _, c := range []struct {
		name           string
		every, freeing time.Duration // of each segment of 64 MiB
		busy           bool
	}{
		{"a large site", 25 * time.Second, time.Second, false},
		{"the same on a slow disk", 25 * time.Second, 10 * time.Second, true},
		{"a small site on a stalling disk", 4 * time.Minute, time.Minute, false},
		{"a bulk writer", time.Second, 0, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var load writeLoad
			var busy bool
			for head := range uint64(10) {
				time.Sleep(c.every)
				load.freeing = c.freeing
				busy = load.isBusy(head+1, 64<<20)
			}
			time.Sleep(busyMemory)
			if later := load.isBusy(10, 64<<20); busy != c.busy || later {
				t.Errorf("%s: busy is %t, and a minute later %t", c.name, busy, later)
			}
		})
	}
}
