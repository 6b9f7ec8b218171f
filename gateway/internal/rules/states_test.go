package rules

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

func TestAllow(t *testing.T) {
	for _, c := range []struct {
		entry   catalog.Volume
		reason  api.Reason
		refused []Action
	}{
		{catalog.Volume{Name: "live"}, "", nil},
		{catalog.Volume{Name: "deleting", Deleting: &catalog.Deletion{}}, api.ReasonInProgress, []Action{Manage, Read, ListSnapshots, Map, Protect, HandOver, RevertContent, Trash, CheckRecovery, UpdateImport, Record}},
		{catalog.Volume{Name: "importing", Importer: uuid.New()}, api.ReasonInProgress, []Action{Read, ListSnapshots, Map, Protect, HandOver, RollBack, RevertContent, Trash, CheckRecovery}},
		{catalog.Volume{Name: "updating", Import: catalog.Import{Pass: uuid.New()}}, api.ReasonImportUnfinished, []Action{Read, Map, Protect, HandOver, RollBack, RevertContent, CheckRecovery}},
		{catalog.Volume{Name: "rollback", Rollback: uuid.New()}, api.ReasonInProgress, []Action{Map, Protect, HandOver, Trash, UpdateImport, Record}},
		{catalog.Volume{Name: "trashed", Trash: catalog.Trash{Name: "v"}}, api.ReasonVolumeDeleted, []Action{Modify, Map, RollBack, RevertContent, CheckRecovery, UpdateImport}},
		{catalog.Volume{Name: "kept", Protected: true}, api.ReasonVolumeProtected, []Action{RollBack, ShortenHistory, Trash, Delete, UpdateImport}},
	} {
		for action := range Action(len(refusedIn)) {
			err := Allow(&c.entry, action)
			if (err != nil) != slices.Contains(c.refused, action) || err != nil && (api.ReasonOf(err) != c.reason || !strings.Contains(err.Error(), c.entry.Name)) {
				t.Errorf("volume %s, action %d: %v", c.entry.Name, action, err)
			}
		}
	}
	if Allows(nil, Manage) {
		t.Error("a missing volume is allowed")
	}
}
