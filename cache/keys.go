package cache

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// ErrKeyMissing means that the data key of an encrypted volume cannot be unwrapped.
var ErrKeyMissing = volumelog.ErrKeyMissing

// A locked volume checks the key ring every keyPoll, and the bucket every keyRetry.
const (
	keyPoll  = 250 * time.Millisecond
	keyRetry = 10 * time.Second
)

// locked returns why this node lacks the volume's data key, or nil.
func (v *Volume) locked() error {
	if err := v.keyError.Load(); err != nil && !v.keys.Loaded() {
		return *err
	}
	return nil
}

// awaitKey reports the volume as locked, and returns when another attempt may succeed.
func (v *Volume) awaitKey(ctx context.Context, cause error) error {
	ring := v.e.opt.MasterKeys
	tried := ring.IDs()
	if v.keyError.Swap(&cause) == nil {
		v.event("error", "volume_locked", cause.Error())
	}
	for range keyRetry / keyPoll {
		if err := backoff.Sleep(ctx, keyPoll); err != nil || !slices.Equal(tried, ring.IDs()) {
			return err
		}
	}
	return nil
}

// unwrapAhead loads the data key on a replica of an idle volume, so that a missing master key shows
// before a failover. Other replicas load it with the next object that they follow.
func (v *Volume) unwrapAhead(ctx context.Context) error {
	if !v.keys.Encrypted() || v.keys.Loaded() || v.home.position().LSN == 0 {
		return nil
	}
	return v.retry(ctx, func(ctx context.Context) error { return v.keys.Load(ctx, v.bucket()) })
}

// RewrapKey wraps the volume's data key with the current master key, and deletes the older wrapped
// copies. I/O continues meanwhile. It is idempotent, and does nothing for an unencrypted volume.
// If another site has taken the volume over, it changes nothing there and returns ErrFenced.
func (v *Volume) RewrapKey(ctx context.Context) error {
	if !v.keys.Encrypted() {
		return nil
	}
	if err := v.over(); err != nil {
		return err
	}
	return v.home.uploads.do(ctx, func(ctx context.Context) error {
		term, err := v.Term()
		if err != nil {
			return cmp.Or(v.locked(), err)
		}
		if !v.keys.Loaded() { // the first record, under the old master key, may be in flight
			err = v.keys.Create(ctx, v.bucket(), nil)
		}
		if err == nil {
			err = v.keys.Rotate(ctx, v.bucket(), term)
		}
		return v.explainFenced(ctx, err)
	})
}

// UpdateKeyIn prepares a verified copy of the volume's bucket for use. A rotation leaves no trace in
// the log, so a copy with all writes may still need a retired master key.
func (v *Volume) UpdateKeyIn(ctx context.Context, copied objectstore.Bucket) error {
	if !v.keys.Loaded() {
		return nil
	}
	term, err := v.Term()
	if err != nil {
		return err
	}
	return v.keys.SyncCopy(ctx, copied, term)
}
