package cache

import (
	"context"
	"fmt"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
)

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
	err := v.locked()
	if err == nil || !v.couldStallOthers() {
		return nil
	}
	return fmt.Errorf("the volume is locked and takes no changes: %w", err)
}

// awaitUnlock holds a write back while lockedOut, for as long as it would wait for room.
func (v *Volume) awaitUnlock(ctx context.Context) error {
	for waited := time.Duration(0); ; waited += keyPoll {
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
		if err := backoff.Sleep(ctx, keyPoll); err != nil {
			return err
		}
	}
}

// checkUnlocked is lockedOut for a snapshot or a resize. An overdue schedule runs right after a
// start, when the key has not been looked for yet.
func (v *Volume) checkUnlocked() error {
	const poll = 10 * time.Millisecond
	for range keyCheckWait / poll {
		unknown := v.keys.Encrypted() && !v.keys.Loaded() && v.locked() == nil && !v.destage.isFailing()
		if !unknown || !v.couldStallOthers() || v.serving() != nil || backoff.Sleep(v.ctx, poll) != nil {
			break
		}
	}
	return v.lockedOut()
}
