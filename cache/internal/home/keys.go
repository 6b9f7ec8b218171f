package home

import (
	"context"
	"slices"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
)

// A locked volume checks the key ring every KeyPoll, and the bucket every keyRetry.
const (
	KeyPoll  = 250 * time.Millisecond
	keyRetry = 10 * time.Second
)

// Locked returns why this node lacks the volume's data key, or nil.
func (h *Home) Locked() error {
	if err := h.keyError.Load(); err != nil && !h.Keys.Loaded() {
		return *err
	}
	return nil
}

// AwaitKey reports the volume as locked, and returns when another attempt may succeed.
func (h *Home) AwaitKey(ctx context.Context, cause error) error {
	ring := h.opt.MasterKeys
	tried := ring.IDs()
	if h.keyError.Swap(&cause) == nil {
		h.env.Event("error", "volume_locked", cause.Error())
	}
	if h.opt.OnLocked != nil {
		h.opt.OnLocked(h.Bucket.URL(), h.env.ID)
	}
	for range keyRetry / KeyPoll {
		if err := backoff.Sleep(ctx, KeyPoll); err != nil || !slices.Equal(tried, ring.IDs()) {
			return err
		}
	}
	return nil
}
