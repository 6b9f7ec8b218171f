package scsi_test

import (
	"context"
	"encoding/binary"
	"slices"
	"testing"

	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

// grownOwner has 200 blocks, and answers READ CAPACITY until it has an error.
type grownOwner struct{ distant }

func (o *grownOwner) Forward(ctx context.Context, _ scsi.Nexus, _ func() bool, cmd *scsi.Command) (scsi.Result, error) {
	if o.err != nil {
		return scsi.Result{}, o.err
	}
	data := []byte{3: 199, 6: 2, 7: 0}
	if cmd.CDB[0] == 0x9E {
		data = []byte{7: 199, 10: 2, 31: 0}
	}
	return scsi.Result{DataIn: int64(len(data))}, cmd.Data.Send(ctx, [][]byte{data}, 0)
}

func TestUnconfirmedCapacityNeverShrinks(t *testing.T) {
	short, long := cdb("25 00 00000000 0000 00 00"), cdb("9E 10 0000000000000000 00000020 00 00")
	for _, first := range [][]byte{short, long} {
		var reported []uint64
		owner := &grownOwner{distant{away: true}}
		r := newRig(t, scsitest.NewMedium(100, 512), func(o *scsi.Options) {
			o.Elsewhere = owner
			o.UnconfirmedCapacity = func(_ scsi.Nexus, blocks uint64) { reported = append(reported, blocks) }
		})
		r.good(first, nil, 32)
		for _, owner.err = range []error{scsi.ErrNotReady, scsi.ErrBusy} {
			if last := binary.BigEndian.Uint64(r.good(long, nil, 32)); last != 199 {
				t.Errorf("after %v, the last block is %d", owner.err, last)
			}
		}
		if !slices.Equal(reported, []uint64{200, 200}) {
			t.Errorf("unconfirmed capacities: %v", reported)
		}
		r.want(tur, nil, 0, "busy")
	}
}

func TestUnconfirmedModeOfAReadOnlyLUN(t *testing.T) {
	owner := &distant{away: true, err: scsi.ErrNotReady}
	r := newRig(t, scsitest.NewMedium(100, 512), func(o *scsi.Options) { o.Elsewhere, o.ReadOnly = owner, true })
	if header := r.good(cdb("1A 00 3F 00 04 00"), nil, 4); header[2]&0x80 == 0 {
		t.Errorf("the disk is not write-protected: % x", header)
	}
}
