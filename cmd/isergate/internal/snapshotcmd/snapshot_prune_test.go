package snapshotcmd

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestSurplusSnapshots(t *testing.T) {
	all := []api.Snapshot{
		{Name: "b-9"}, // taken while the clock was ahead
		{Name: "b-retained", Retain: true},
		{Name: "b-mapped", Mappings: []api.Mapping{{}}},
		{Name: "b-1"},
		{Name: "b-2"},
		{Name: "b-scheduled", Schedule: "b"},
		{Name: "b-deleted", Deleted: true},
		{Name: "b-damaged", Damage: "an object is missing"},
		{Name: "b-3"},
		{Name: "db-4"},
	}
	for keep, want := range map[int]string{1: "b-9 b-1 b-2 b-damaged", 2: "b-9 b-1", 3: "b-9", 6: "", 7: ""} {
		var got []string
		for _, s := range surplusSnapshots(all, "b-*", keep) {
			got = append(got, s.Name)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("keeping %d deletes %q, want %q", keep, got, want)
		}
	}
}
