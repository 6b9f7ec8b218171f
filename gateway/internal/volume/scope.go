package volume

import (
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// checkStaysInScope refuses a new name that would take a volume out of a scope whose hosts can still
// reach it.
func checkStaysInScope(s *catalog.State, id uuid.UUID, name string) error {
	for _, t := range s.Targets {
		if !strings.HasPrefix(name, t.Scope) && slices.ContainsFunc(t.LUNs, func(l catalog.LUN) bool { return l.Volume == id }) {
			return api.Errorf(api.CodeConflict, "the volume is attached to %s in the scope %q, which the new name would leave: detach it first", t.Host, t.Scope).Because(api.ReasonVolumeAttached)
		}
	}
	return nil
}
