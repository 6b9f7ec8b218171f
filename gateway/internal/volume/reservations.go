package volume

import (
	"context"
	"fmt"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/reservation"
)

var _ scsi.ReservationKeeper = (*Volume)(nil)

// KeepReservations implements scsi.ReservationKeeper: the catalogue has all persistent reservations.
func (v *Volume) KeepReservations(ctx context.Context, s reservation.State) error {
	if !v.Copy.Owned(ctx) { // the owner executes commands, and has to know first
		return scsi.ErrStandby
	}
	_, err := v.set.opt.Catalog.Update(func(state *catalog.State) error {
		if !v.Copy.Owned(ctx) { // it may have taken long to get here
			return scsi.ErrStandby
		}
		if state.VolumeByID(v.ID) == nil {
			return scsi.ErrNotReady
		}
		state.SetReservations(v.ID, s)
		return nil
	})
	if err == nil && !v.Copy.Owned(ctx) {
		err = scsi.ErrStandby // whether the new owner knows it is for the initiator to find out
	}
	if err != nil {
		v.invalidate() // it may have been committed, unknown to the logical unit
	}
	return err
}

// ClearReservations removes the reservation and all registrations, and returns them.
func (v *Volume) ClearReservations(ctx context.Context) (api.Reservations, error) {
	if len(v.Unit.Reservations().Registrants) == 0 {
		return api.Reservations{}, api.Errorf(api.CodeConflict, "no initiator is registered with volume %s: there is nothing to clear", v.Name())
	}
	was, err := v.Unit.ClearReservations(ctx)
	if err != nil {
		return api.Reservations{}, fmt.Errorf("cannot clear the reservations of volume %s: %w", v.Name(), err)
	}
	out := describeReservations(was)
	v.set.opt.Events.Emit("warning", "reservations_cleared", v.ID, fmt.Sprintf("an administrator cleared the persistent reservations of volume %s: %s", v.Name(), out))
	return *out, nil
}

// describeReservations is the API's view of persistent reservations, or nil if there are none.
func describeReservations(s reservation.State) *api.Reservations {
	if len(s.Registrants) == 0 {
		return nil
	}
	out := &api.Reservations{Type: s.Type.String(), SurviveRestart: s.APTPL}
	for _, r := range s.Registrants {
		initiator, isid, _ := reservation.SplitPortName(r.Initiator) // others cannot register
		out.Registrants = append(out.Registrants, api.Registrant{
			Initiator: initiator, ISID: fmt.Sprintf("%x", isid), Target: r.Target, PortalGroup: r.Port, Key: fmt.Sprintf("0x%x", r.Key), Holder: r.Holder,
		})
	}
	return out
}
