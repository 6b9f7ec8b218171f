package cache

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
)

// MaxHold is the longest that HoldWrites delays a write.
const MaxHold = 5 * time.Second

// ErrHoldExpired means that a group's snapshot was refused because writes had resumed.
var ErrHoldExpired = errors.New("writes resumed before the group's snapshot was taken")

// writeHold delays new writes until a group's snapshot has its LSN.
//
// Writes in flight are not waited for. They were issued before the last volume of the group was
// held, so whatever they depend on was acknowledged by then, and is in all of the snapshots.
type writeHold struct {
	group    uuid.UUID
	office   uint64 // Volume.offices when it began: another owner holds nothing
	timer    *time.Timer
	released chan struct{}
}

// HoldWrites delays new writes until CreateSnapshot or ReleaseWrites is called for the group, for
// limit at most. Snapshots of several volumes are consistent with each other if all volumes are
// held before the first one is taken. It returns ErrBusy while another group holds the volume.
func (v *Volume) HoldWrites(group uuid.UUID, limit time.Duration) error {
	if group == uuid.Nil || limit <= 0 || limit > MaxHold {
		return fmt.Errorf("cannot hold writes for %s: a group and a duration of up to %s are required", limit, MaxHold)
	}
	h := &writeHold{group: group, office: v.offices.Load(), released: make(chan struct{})}
	if err := v.serving(); err != nil {
		return err
	}
	v.snaps.holdMu.Lock()
	defer v.snaps.holdMu.Unlock()
	if other := v.snaps.hold.Load(); other == nil {
		h.timer = time.AfterFunc(limit, func() { v.ReleaseWrites(group) })
		v.snaps.hold.Store(h)
	} else if other.group != group {
		return fmt.Errorf("another group snapshot is in progress: %w", ErrBusy)
	}
	return nil
}

// ReleaseWrites ends the group's hold, if it has one.
func (v *Volume) ReleaseWrites(group uuid.UUID) {
	v.endHold(group, func(*writeHold) {})
}

// endHold calls last while the group's hold cannot expire, and then ends it. It does nothing if
// the group has no hold.
func (v *Volume) endHold(group uuid.UUID, last func(*writeHold)) {
	v.snaps.holdMu.Lock()
	defer v.snaps.holdMu.Unlock()
	if h := v.snaps.hold.Load(); h != nil && h.group == group {
		last(h)
		h.timer.Stop()
		v.snaps.hold.Store(nil)
		close(h.released)
	}
}

// admitWrite is the first step of every write.
func (v *Volume) admitWrite(ctx context.Context) error {
	if v.snaps.readOnly {
		return ErrReadOnly
	}
	if h := v.snaps.hold.Load(); h != nil {
		select {
		case <-h.released:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
