package host

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func TestLimitDirty(t *testing.T) {
	for _, c := range []struct {
		name      string
		idle      time.Duration
		perSecond float64 // bytes that another program dirties
		syncErr   error
		syncs     int
		want      error
	}{
		{name: "busy neighbour", perSecond: 200 << 20, syncs: 50},
		{name: "light neighbour", perSecond: 10 << 20, syncs: 2},
		{name: "no neighbour"},
		{name: "idle journal", idle: time.Second, perSecond: 200 << 20},
		{name: "error of another file", perSecond: 200 << 20, syncErr: unix.EIO, syncs: 50},
		{name: "forbidden", perSecond: 200 << 20, syncErr: unix.EPERM, syncs: 1, want: unix.EPERM},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second+time.Millisecond)
			defer cancel()
			clean, syncs := time.Now(), 0
			err := limitDirty(ctx,
				func() time.Duration { return c.idle },
				func() (uint64, error) { return uint64(time.Since(clean).Seconds() * c.perSecond), nil },
				func() error {
					clean, syncs = time.Now(), syncs+1
					return c.syncErr
				})
			if syncs != c.syncs || !errors.Is(err, c.want) {
				t.Errorf("%s: %d syncs, %v; want %d, %v", c.name, syncs, err, c.syncs, c.want)
			}
		})
	}
}

func TestWriteBackOnThisKernel(t *testing.T) {
	if _, err := dirtyBytes(); err != nil {
		t.Error(err)
	}
	if err := syncFileSystem(t.TempDir()); err != nil {
		t.Error(err)
	}
}
