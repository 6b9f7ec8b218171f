package guards

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/importpass"
)

func TestWhoseSnapshotItIs(t *testing.T) {
	const link = api.LoginLinkCaller
	undo := api.Snapshot{Name: api.UndoSnapshotPrefix + "1"}
	for _, c := range []struct {
		caller, takenBy string
		snapshot        api.Snapshot
		own             bool
	}{
		{"backup", "backup", api.Snapshot{}, true},
		{"backup", "alice", api.Snapshot{}, false},
		{"backup", "", api.Snapshot{}, false},
		{"", "", api.Snapshot{}, false},
		{"backup", "backup", api.Snapshot{Retain: true}, false},
		{"backup", "", api.Snapshot{Schedule: importpass.WholeSchedule}, true},
		{"backup", "", undo, false},
		{link, "", api.Snapshot{}, true},
		{link, "backup", api.Snapshot{}, false},
		{link, "", api.Snapshot{Retain: true}, false},
		{link, "", api.Snapshot{Schedule: "hourly"}, false},
		{link, "", undo, false},
	} {
		if got := isOwn(c.caller, c.snapshot, catalog.SnapshotInfo{TakenBy: c.takenBy}); got != c.own {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
