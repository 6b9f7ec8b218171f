package catalog

import (
	"testing"
	"time"
)

func TestAbandonedRoleChangeSuspendsPurges(t *testing.T) {
	for change, want := range map[[2]Role]bool{
		{HandingOver, ""}: true, {HandingOver, Following}: true, {Promoting, ""}: true, {Promoting, Following}: true,
		{Publishing, HandingOver}: false, {HandingOver, Promoting}: false, {Promoting, Publishing}: false, {Publishing, ""}: false,
	} {
		s := State{Volumes: []Volume{{Trash: Trash{Name: "v", Remaining: time.Hour}}, {}}}
		for range 2 {
			s.Standby.Role = change[0]
			s.SetStandby(Standby{Role: change[1]})
		}
		if v := s.Volumes[0]; v.PurgeSuspended() != want || v.UntilPurge() != time.Hour || s.Volumes[1].Trash != (Trash{}) {
			t.Errorf("%q: %+v", change, s.Volumes)
		}
	}
}
