package switchover

import (
	"context"
	"fmt"
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/standby"
)

// This file handles unfinished first imports, which no configuration or record lists.

// describeLeftImports returns a warning for each import that a handover has left at this site.
func describeLeftImports(state *catalog.State) (warnings []string) {
	for _, v := range state.Volumes {
		if v.InFirstImport() && v.Deleting == nil {
			warnings = append(warnings, fmt.Sprintf(`volume %s was not handed over, because its import is unfinished: `+
				`import it at the other site, and run "isergate volume delete %[1]s" here`, v.Name))
		}
	}
	return warnings
}

// adoptImports lists the former site's unfinished imports as interrupted ones. Otherwise the bucket
// would keep their objects with no problem open. UnknownVolumes names one that fails.
func (t *takeover) adoptImports(ctx context.Context) (warnings []string) {
	before := t.opt.Catalog.State()
	missing := slices.DeleteFunc(slices.Clone(t.imports), func(v standby.Volume) bool { return before.VolumeByID(v.ID) != nil })
	if len(missing) > 0 {
		_, _ = t.stepVolumes(ctx, missing, api.StandbyStep{Step: stepPromote, URL: t.role.URL})
		_ = t.opt.Volumes.Refresh() // a failed step skips that
	}
	state := t.opt.Catalog.State()
	for _, v := range t.imports {
		switch entry := state.VolumeByID(v.ID); {
		case entry == nil:
		case entry.InFirstImport():
			warnings = append(warnings, fmt.Sprintf(`the import of volume %s was unfinished: repeat it to resume, or run "isergate volume delete %[1]s"`, entry.Name))
		default:
			warnings = append(warnings, fmt.Sprintf("the import of volume %s has finished meanwhile: check the volume, and attach it", entry.Name))
		}
	}
	return warnings
}
