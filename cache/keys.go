package cache

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// ErrKeyMissing means that the data key of an encrypted volume cannot be unwrapped.
var ErrKeyMissing = volumelog.ErrKeyMissing

// unwrapAhead loads the data key on a replica of an idle volume, so that a missing master key shows
// before a failover. Other replicas load it with the next object that they follow.
func (v *Volume) unwrapAhead(ctx context.Context) error {
	if !v.home.Keys.Encrypted() || v.home.Keys.Loaded() || v.homeLSN() == 0 {
		return nil
	}
	return v.destage.Retry(ctx, func(ctx context.Context) error { return v.home.Keys.Load(ctx, v.home.Bucket) })
}

// RewrapKey wraps the volume's data key with the current master key, and deletes the older wrapped
// copies. I/O continues meanwhile. It is idempotent, and does nothing for an unencrypted volume.
// If another site has taken the volume over, it changes nothing there and returns ErrFenced.
func (v *Volume) RewrapKey(ctx context.Context) error {
	if !v.home.Keys.Encrypted() {
		return nil
	}
	if err := v.over(); err != nil {
		return err
	}
	// Until a new owner has opened its epoch, a former owner's late record would outrank its own.
	// Only a fault that lasts, such as a full store, is a reason to go on without that.
	for v.serving() == nil && v.home.Writer() == nil && v.home.Locked() == nil {
		if err := v.destage.Failure().Err; work.Unreachable(err) {
			return err
		} else if err != nil {
			break
		}
		if err := backoff.Sleep(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
	return v.home.Uploads.Do(ctx, func(ctx context.Context) error {
		term, err := v.Term()
		if err != nil {
			return cmp.Or(v.home.Locked(), err)
		}
		if !v.home.Keys.Loaded() { // the first record, under the old master key, may be in flight
			err = v.home.Keys.Prepare(ctx, v.home.Bucket, v.home.At().Position)
		}
		if err == nil && !v.home.Keys.Loaded() {
			err = fmt.Errorf("%w: the bucket has no wrapped key of volume %s", ErrKeyMissing, v.id)
		}
		if err == nil {
			err = v.home.Keys.Rotate(ctx, v.home.Bucket, term)
		}
		return v.integrity.ExplainFenced(ctx, err)
	})
}

// UpdateKeyIn prepares a verified copy of the volume's bucket for use. A rotation leaves no trace in
// the log, so a copy with all writes may still need a retired master key.
func (v *Volume) UpdateKeyIn(ctx context.Context, copied objectstore.Bucket) error {
	if !v.home.Keys.Loaded() {
		return nil
	}
	term, err := v.Term()
	if err != nil {
		return err
	}
	return v.home.Keys.SyncCopy(ctx, copied, term)
}

// Below format level 4 the journal cannot spill, so a single record of a locked volume would
// eventually stop every other volume of the node. Such a volume takes no new records.

// keyCheckWait bounds how long a snapshot waits for a new owner's first attempt to load its key.
const keyCheckWait = 2 * time.Second

// couldStallOthers reports whether the volume shares a journal that cannot spill.
func (v *Volume) couldStallOthers() bool {
	return v.e.FormatLevel() < formatLevel4 && len(v.e.all()) > 1
}

// lockedOut returns why the volume must not add records to the journal, or nil.
func (v *Volume) lockedOut() error {
	err := v.home.Locked()
	if err == nil || !v.couldStallOthers() {
		return nil
	}
	return fmt.Errorf("the volume is locked and takes no changes: %w", err)
}

// awaitUnlock holds a write back while lockedOut, for as long as it would wait for room.
func (v *Volume) awaitUnlock(ctx context.Context) error {
	for waited := time.Duration(0); ; waited += home.KeyPoll {
		err := v.lockedOut()
		switch {
		case err == nil:
			return nil
		case v.serving() != nil:
			return v.serving()
		case waited >= v.e.opt.UnmetAfter && v.policy.Load().OnUnmet == Error:
			return fmt.Errorf("%w: %w", err, ErrUnmet)
		case waited >= v.e.opt.CommandWait:
			return fmt.Errorf("%w: %w", err, ErrBusy)
		}
		if err := backoff.Sleep(ctx, home.KeyPoll); err != nil {
			return err
		}
	}
}

// checkUnlocked is lockedOut for a snapshot or a resize. An overdue schedule runs right after a
// start, when the key has not been looked for yet.
func (v *Volume) checkUnlocked() error {
	const poll = 10 * time.Millisecond
	for range keyCheckWait / poll {
		unknown := v.home.Keys.Encrypted() && !v.home.Keys.Loaded() && v.home.Locked() == nil && !v.destage.Failing()
		if !unknown || !v.couldStallOthers() || v.serving() != nil || backoff.Sleep(v.ctx, poll) != nil {
			break
		}
	}
	return v.lockedOut()
}
