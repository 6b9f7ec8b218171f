package settings

import (
	"fmt"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// Export returns a volume's settings as a site's export has them.
func Export(state *catalog.State, v *catalog.Volume) api.ExportedVolume {
	x := api.ExportedVolume{UUID: v.ID.String(), Name: v.Name, Labels: state.Labels[v.ID]}
	for _, s := range table {
		if s.export != nil {
			s.export(v, &x)
		}
	}
	return x
}

// Merge is the request that gives a volume its exported settings. It leaves out protection and
// labels, which need no owner, and pinning, whose failure must not hold up the rest.
type Merge struct {
	api.ChangeVolume
	api.Imported
	Lowered *cache.Policy // the exported policy, if it needs a cluster

	site   Site
	state  *catalog.State
	volume string
}

// PlanMerge compares a volume with its export.
func PlanMerge(site Site, state *catalog.State, v *catalog.Volume, x api.ExportedVolume) (*Merge, error) {
	m := &Merge{site: site, state: state, volume: v.Name}
	for _, s := range table {
		if s.merge == nil {
			continue
		}
		if err := s.merge(m, v, x); err != nil {
			return nil, fmt.Errorf("volume %s: %w", v.Name, err)
		}
	}
	return m, nil
}

func (m *Merge) set(flags string, args ...any) {
	m.Changes = append(m.Changes, "volume set "+m.volume+" "+fmt.Sprintf(flags, args...))
}

func (m *Merge) keep(what string, args ...any) {
	m.Warnings = append(m.Warnings, "volume "+m.volume+" keeps "+fmt.Sprintf(what, args...))
}
