package cache

import (
	"errors"
	"fmt"

	"github.com/isergate/isergate/cache/internal/work"
)

// Sentinel errors of volumes. Test with errors.Is.
var (
	// ErrBusy: back-pressure or an unreached level lasted longer than one command may
	// wait, under on-unmet=block. The command may be tried again; a write may have taken effect, at
	// a weaker level.
	ErrBusy = work.ErrBusy
	// ErrBudget: the dirty budget is used up, under on-unmet=error. Reads and
	// overwriting go on once destage has made room.
	ErrBudget = errors.New("cache: dirty budget exhausted")
	// ErrUnmet: the level due was not reached in time, under on-unmet=error. The write
	// may take effect later.
	ErrUnmet = work.ErrUnmet
	// ErrLostWrites: acknowledged writes were lost, and this is the first flush since.
	// It is reported once for each loss.
	ErrLostWrites = errors.New("cache: acknowledged writes were lost")
	// ErrUnreadable: the data is damaged or its object is gone. It will not come back by
	// trying again.
	ErrUnreadable = work.ErrUnreadable
	// ErrJournal: the journal device failed. It stays failed until the node is restarted.
	ErrJournal = errors.New("cache: journal failed")
	// ErrFenced: a newer owner has the volume's bucket. Nothing is acknowledged any more.
	ErrFenced = work.ErrFenced
	// ErrOpening: the volume's maps are being rebuilt.
	ErrOpening = work.ErrOpening
	// ErrDamaged: the journal and the home map of a volume do not fit together; it is not
	// served, because what it would serve is not what was written.
	ErrDamaged = work.ErrDamaged
	// ErrKept: what a drain brought to the object stores is in the journal still, which could not be emptied.
	ErrKept = errors.New("cache: journal not emptied")
	// ErrStandby: another node of the cluster serves the volume, or none does at the moment. A command may be tried again there; a write may have taken effect.
	ErrStandby = work.ErrStandby
	// ErrNotTaken is an ErrStandby of a write that has changed nothing and never will.
	ErrNotTaken = fmt.Errorf("%w: the write was not accepted", ErrStandby)
	// ErrGone: the journal does not have a record any more.
	ErrGone = errors.New("cache: record is not in the journal any more")
	// ErrClosed: the volume or the engine was closed.
	ErrClosed = work.ErrClosed
	// ErrRange: the range is not within the volume or not a multiple of its block size.
	ErrRange = errors.New("cache: range is outside the volume or not aligned to its blocks")
)
