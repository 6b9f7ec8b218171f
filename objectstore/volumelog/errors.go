package volumelog

import (
	"errors"
	"fmt"

	"github.com/isergate/isergate/objectstore"
)

// Sentinel errors. Test with errors.Is. Damage found in the bucket always Is
// objectstore.ErrCorrupt; a transient failure of the store is passed on as it came.
var (
	// ErrFenced: a newer owner has closed this epoch, or the volume is already at this epoch or a
	// newer one. Final: nothing that this writer puts from here on is in the log.
	ErrFenced = errors.New("volumelog: a newer owner has fenced this epoch")
	// ErrEpochTaken: another writer has opened the epoch first. The caller may take
	// the next one, with a new identity.
	ErrEpochTaken = errors.New("volumelog: another writer has opened this epoch")
	// ErrSuperseded: the log goes on in a higher generation: the volume was restored
	// elsewhere or has given writes up. Final for this generation; nothing was fenced in the other one.
	ErrSuperseded = errors.New("volumelog: the volume continues in a newer generation")
	// ErrAhead: the bucket holds writes that the caller does not have (its journal is
	// older than the bucket). The epoch was not opened; restore from the bucket instead.
	ErrAhead = errors.New("volumelog: the bucket holds writes that this node does not have")
	// ErrNotReached: the log does not go to the LSN that Follow was asked for, or all that is left of it lies above: the owner knows a newer one.
	ErrNotReached = errors.New("volumelog: the bucket does not show the volume at this LSN")
	// ErrGap: objects are missing in the middle of the log. It Is objectstore.ErrCorrupt.
	ErrGap = fmt.Errorf("volumelog: the log has a gap: %w", objectstore.ErrCorrupt)
	// ErrConflict: this writer has put two different objects under one sequence
	// number, or LSNs that do not join. A fault of the caller; final.
	ErrConflict = errors.New("volumelog: objects of this writer contradict each other")
	// ErrKeyMissing means that the volume is encrypted and its data key cannot be unwrapped, usually
	// because the master key is missing or wrong. It does not mean that the log is damaged.
	ErrKeyMissing = errors.New("volumelog: encryption key unavailable")
	// ErrNoVolume: the bucket has no such volume.
	ErrNoVolume = errors.New("volumelog: no such volume in the bucket")
	// ErrPurged means that the volume has a tombstone. It also Is ErrNoVolume and ErrFenced.
	ErrPurged error = purgedError{}
	// ErrNotOwner means that a purge was refused because another owner has taken the volume over.
	ErrNotOwner = errors.New("volumelog: the volume belongs to a newer owner")
	// ErrPurgeIncomplete means that a purge failed after it may have become irrevocable.
	ErrPurgeIncomplete = errors.New("volumelog: purge incomplete")
	// ErrAmbiguous: several volumes in the bucket have the name.
	ErrAmbiguous = errors.New("volumelog: the name is not unique in the bucket")
)

type purgedError struct{}

func (purgedError) Error() string        { return "volumelog: the volume was purged" }
func (purgedError) Is(target error) bool { return target == ErrNoVolume || target == ErrFenced }
