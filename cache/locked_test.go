package cache

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestLockedVolumeTakesNoChangesBelowLevel4(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLagRig(t, volumelog.Format3)
		cfg := r.config(0)
		cfg.Encrypt = true
		put(t, create(t, r.e, cfg), 0, 4096, 1)
		succeed(t, r.e.Drain(t.Context()))
		r.ring.Set()
		r.restart(false)
		v := r.reopen(cfg)
		if _, err := v.CreateSnapshot(t.Context(), "s", SnapshotOptions{}); !errors.Is(err, ErrKeyMissing) {
			t.Errorf("snapshot: %v", err)
		}
		if err := v.Resize(t.Context(), 2*cfg.SizeBytes); !errors.Is(err, ErrKeyMissing) {
			t.Errorf("resize: %v", err)
		}
		if err := tryPut(t.Context(), v, 0, 4096, 2, false); !errors.Is(err, ErrBusy) || !errors.Is(err, ErrKeyMissing) {
			t.Errorf("write: %v", err)
		}
		succeed(t, r.flood(nil))

		time.AfterFunc(time.Second, func() { r.ring.Set(volumelog.MasterKey{1}) })
		put(t, v, 0, 4096, 2)
		succeed(t, v.Wait(t.Context(), Object))
	})
}
