package cache

import (
	"context"
	"fmt"
	"time"

	"github.com/isergate/isergate/cache/internal/work"
)

// awaitUpload waits until the bucket has lsn and the policy, unless damage stops all uploads.
func (v *Volume) awaitUpload(ctx context.Context, lsn LSN) error {
	v.destage.Urge(uint64(lsn))
	v.hurry(lsn)
	return v.integrity.WhileAttachable(ctx, func(ctx context.Context) error {
		if err := v.object.wait(ctx, lsn); err != nil {
			return err
		}
		return v.destage.AwaitSettings(ctx)
	})
}

// awaitUploadOrShortage is awaitUpload for operations that should fail, rather than wait, if
// uploads lack space.
func (v *Volume) awaitUploadOrShortage(ctx context.Context, lsn LSN) error {
	return v.destage.Shortage.Interrupt(ctx, func(ctx context.Context) error { return v.awaitUpload(ctx, lsn) })
}

// awaitIntact is the barrier at level object: lsn is uploaded, and no damage is known. It rechecks
// known damage first, so that a repair counts at once.
func (v *Volume) awaitIntact(ctx context.Context, lsn LSN) error {
	if err := v.awaitUpload(ctx, lsn); err != nil {
		return err
	}
	if v.integrity.Damage().Summary() != "" {
		_ = work.Within(ctx, v.e.opt.CommandWait, v.integrity.Settle) // if it fails, the damage stands
	}
	return v.integrity.Damage().Err()
}

// WaitRestorable is Wait for level Object that also waits for a volume without writes to reach its bucket.
func (v *Volume) WaitRestorable(ctx context.Context) error {
	if err := v.Wait(ctx, Object); err != nil || v.Uploaded().LSN > 0 {
		return err
	}
	return v.integrity.WhileAttachable(ctx, v.destage.AwaitFirstSettings)
}

// awaitRestorable is awaitIntact that also waits for a volume without writes to reach its bucket.
func (v *Volume) awaitRestorable(ctx context.Context, lsn LSN) error {
	if err := v.awaitIntact(ctx, lsn); err != nil || lsn > 0 {
		return err
	}
	if err := v.destage.AwaitFirstSettings(ctx); err != nil {
		return fmt.Errorf("the volume's metadata may not be in the bucket yet: %w", err)
	}
	return nil
}

// awaitLevel waits up to d for lsn to reach m, the watermark of level, and then returns
// context.DeadlineExceeded.
func (v *Volume) awaitLevel(ctx context.Context, m *mark, level Level, d time.Duration, lsn LSN) error {
	if level != Object {
		return m.waitFor(ctx, d, lsn)
	}
	began := time.Now()
	if err := m.waitFor(ctx, d, lsn); err != nil || !v.hidden(level) {
		return err
	}
	return work.Within(ctx, d-time.Since(began), v.integrity.AwaitBridge)
}

// hidden reports whether known damage keeps uploads from counting as level.
func (v *Volume) hidden(level Level) bool { return level == Object && v.integrity.Damage().Gap() }

// lastWrite returns the LSN that a barrier at lsn must wait for: it skips trailing relocations.
func (v *Volume) lastWrite(lsn LSN) LSN { return LSN(v.destage.LastWrite(uint64(lsn))) }
