package volume

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/iser/scsi"
)

// Each error of the engine that an initiator can meet has its sense data. An error that
// the table does not know stays what it is, and so do those of the context.
func TestToSCSI(t *testing.T) {
	for from, to := range map[error]error{
		cache.ErrBusy: scsi.ErrBusy, cache.ErrBudget: scsi.ErrSpace, cache.ErrUnmet: scsi.ErrUnmet, cache.ErrLostWrites: scsi.ErrLostWrites,
		cache.ErrUnreadable: scsi.ErrUnreadable, cache.ErrJournal: scsi.ErrWrite, cache.ErrFenced: scsi.ErrNotReady,
		cache.ErrOpening: scsi.ErrStarting, cache.ErrDamaged: scsi.ErrNotReady, cache.ErrClosed: scsi.ErrNotReady,
	} {
		err := toSCSI(fmt.Errorf("context: %w", from))
		if !errors.Is(err, to) || !errors.Is(err, from) {
			t.Errorf("%v became %v", from, err)
		}
	}
	for _, same := range []error{nil, context.Canceled, context.DeadlineExceeded, cache.ErrRange, errors.New("x")} {
		if err := toSCSI(same); err != same {
			t.Errorf("%v became %v", same, err)
		}
	}
}
