package audit

import (
	"fmt"
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestFloodDisplacesOnlyItsOwnKind(t *testing.T) {
	purge := api.AuditEntry{Principal: "ops", Action: "deleteVolume", Outcome: "ok", Path: "purge"}
	var v view
	v.add(purge)
	for _, flood := range []api.AuditEntry{
		{Principal: "ops", Action: "deleteVolume", Outcome: "volume_not_found"},
		{Principal: "ops", Action: "deleteVolume", Outcome: "ok", AlreadyAbsent: true},
		{Principal: "ops", Action: "changeLabels", Outcome: "ok"},
		{Principal: "csi", Action: "deleteVolume", Outcome: "ok"},
	} {
		var sent []api.AuditEntry
		for i := range 5000 {
			flood.Path = fmt.Sprint(i)
			v.add(flood)
			sent = append(sent, flood)
		}
		got := v.entries()
		if len(got) != latestEntries+earlierEntries || got[0] != purge || !slices.Equal(got[earlierEntries:], sent[len(sent)-latestEntries:]) {
			t.Fatalf("after %+v: %d entries, beginning with %+v", flood, len(got), got[0])
		}
	}
}
