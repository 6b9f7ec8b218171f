package cluster

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/isergate/isergate/cluster/meta"
)

var errStandby = errors.New("this node does not serve the volume")

// An owner is cut off while it records a change of persistent reservations, as gateway.volume.KeepReservations does it. Another node takes over: who had sent
// the command is told that it failed (gateway/forward, F2). Then the old owner is back.
func TestReservationOfAnOlderEpoch(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		v := f.volume("v", f.nodes...)
		owner := f.nodes[0]
		f.until("it serves", func() bool { return owner.member.Serves(v, owner.member.State().Configuration(v).Epoch) })
		epoch := owner.member.State().Configuration(v).Epoch
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second) // catalog.agreeWithin
		defer cancel()
		done := make(chan error, 1)
		cut := false
		go func() {
			done <- owner.member.Update(ctx, func(s *meta.State) error {
				if !owner.member.Serves(v, epoch) {
					return errStandby
				}
				meta.Put(&s.Reservations, &meta.Reservations{Volume: v, Generation: 1, Registrants: []meta.Registrant{{Initiator: "a", Target: "t", Port: 1, Key: 7}}})
				if !cut {
					cut = true
					owner.isolate(true)
				}
				return nil
			})
		}()
		other := f.nodes[1].member
		f.until("another one takes over", func() bool { c := other.State().Configuration(v); return c != nil && c.Epoch > epoch })
		// From here on the initiator has its answer, and asks the new owner what is reserved.
		if other.State().Reserved(v) != nil {
			t.Fatal("it was decided before: this run shows nothing")
		}
		owner.isolate(false)
		err := <-done
		f.until("all know the same", func() bool { return other.State().Index >= owner.member.State().Index })
		if r := other.State().Reserved(v); r != nil {
			t.Errorf("what the owner of epoch %d wanted to reserve is in force in epoch %d, after its end (%v): %+v", epoch, other.State().Configuration(v).Epoch, err, *r)
		}
	})
}
