package scsi_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

// distant is a unit that another node serves, if it is away.
type distant struct {
	away bool
	err  error
	told []bool // of each command that was forwarded
	lost []scsi.Nexus
}

func (d *distant) Away() bool { return d.away }

func (d *distant) Forward(_ context.Context, _ scsi.Nexus, told func() bool, _ *scsi.Command) (scsi.Result, error) {
	d.told = append(d.told, told())
	return scsi.Result{Status: scsi.ConditionMet}, d.err
}

func (d *distant) Reset(context.Context, scsi.Nexus) error        { return d.err }
func (d *distant) ClearTaskSet(context.Context, scsi.Nexus) error { return d.err }
func (d *distant) NexusLost(n scsi.Nexus)                         { d.lost = append(d.lost, n) }

// What belongs to a path is answered by the node that it leads to, all else where the unit is served, but for initiators that want no other node than this one.
func TestElsewhere(t *testing.T) {
	m, d := scsitest.NewMedium(100, 512), &distant{away: true}
	r := newRig(t, m, func(o *scsi.Options) { o.Elsewhere = d })
	for _, c := range []struct {
		cdb     []byte
		forward bool
	}{
		{tur, true},
		{cdb("12 00 00 00 60 00"), false},
		{cdb("12 01 83 00 60 00"), false},
		{cdb("12 01 C0 00 60 00"), true}, // how far the persistence levels are, the owner knows
		{cdb("A0 00 00 000000 00000100 00 00"), false},
		{cdb("A3 0A 0000 0000 00000100 00 00"), false},
		{cdb("03 00 0000 12 00"), false},
		{cdb("FF 00 0000 12 00"), false},
		{rw(0x28, 0, 3, 1), true},
		{cdb("5E 00 0000 0000 00 0100 00"), true},
	} {
		before := len(d.told)
		res, _ := r.exec(r.a, c.cdb, nil, 512)
		if forwarded := len(d.told) > before; forwarded != c.forward || forwarded != (res.Status == scsi.ConditionMet) {
			t.Errorf("CDB % x was forwarded: %v; it ends with %s", c.cdb, forwarded, ending(res))
		}
	}
	if !d.told[0] || d.told[1] {
		t.Errorf("who was told of a reset before the first command: %v", d.told)
	}
	d.err = scsi.ErrHere
	r.good(tur, nil, 0)
	if err := errors.Join(r.u.Reset(t.Context(), r.b), r.u.ClearTaskSet(t.Context(), r.b)); err != nil {
		t.Errorf("a reset of a unit that is here by now: %v", err)
	}
	r.want(tur, nil, 0, "06/29/03")
	r.u.NexusLost(r.a, scsi.SessionClosed)
	r.u.NexusLost(r.b, scsi.SessionClosed)
	if len(d.lost) != 1 || d.lost[0] != r.a {
		t.Errorf("the other node is told of the ends of %v", d.lost)
	}
}

// While a unit is on its way to another node, initiators try again; those that follow it themselves look for it; and no command is repeated that would answer something else then.
func TestMoving(t *testing.T) {
	m := scsitest.NewMedium(100, 512)
	r := newRig(t, m, func(o *scsi.Options) { o.Elsewhere = &distant{} })
	caw := rw(0x89, 0, 3, 0)
	caw[13] = 1
	m.Before = func(_ context.Context, op scsitest.Op, _ scsi.Extent) error {
		if op == scsitest.OpCommit {
			return scsi.ErrStandby
		}
		return nil
	}
	r.want(rw(0x2A, 0, 3, 1), fill(512, 1), 0, "0B/00/00")
	r.want(caw, fill(1024, 0), 0, "03/0C/02")
	res := r.u.Execute(t.Context(), r.a, &scsi.Command{CDB: rw(0x2A, 0, 3, 1), Data: scsitest.NewData(fill(512, 1), 0), Route: scsi.ThisNode})
	if got := ending(res); got != "02/04/0B" {
		t.Errorf("who follows the unit is told %s", got)
	}
	m.Before = func(context.Context, scsitest.Op, scsi.Extent) error {
		return fmt.Errorf("%w: %w", scsi.ErrNotWritten, scsi.ErrStandby)
	}
	r.want(rw(0x2A, 0, 3, 1), fill(512, 1), 0, "busy")
	r.want(caw, fill(1024, 0), 0, "busy")

	m.Before = nil
	r.good(cdb("16 00 0000 00 00"), nil, 0) // RESERVE
	r.wantOn(r.b, rw(0x28, 0, 3, 1), nil, 512, "conflict")
	fresh := r.a
	fresh.InitiatorName += "-fresh"
	r.u.NexusEstablished(fresh)
	r.u.Moved()
	r.wantOn(fresh, tur, nil, 0, "06/29/00")
	r.wantOn(fresh, tur, nil, 0, "good")
	for _, n := range []scsi.Nexus{r.a, r.b} {
		r.wantOn(n, tur, nil, 0, "06/29/00")
		r.wantOn(n, tur, nil, 0, "06/2A/06")
		r.wantOn(n, rw(0x28, 0, 3, 1), nil, 512, "good")
	}
}
