package snapshots

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// ListSnapshots implements api.LookupService.
func (a *Service) ListSnapshots(ctx context.Context, f api.SnapshotFilter) ([]api.Snapshot, error) {
	state, out := a.opt.Catalog.State(), []api.Snapshot{}
	volumes, err := volumesToSearch(&state, api.ScopeOf(ctx), f)
	if err != nil {
		return nil, err
	}
	for _, v := range volumes {
		all, err := fleet.Ask(ctx, a.opt.Fleet, v.ID, fleet.Repeatable, fleet.Node.Snapshots)
		if err != nil && api.ReasonOf(err) != api.ReasonVolumeNotFound {
			return nil, fmt.Errorf("cannot list the snapshots of volume %s: %w", v.Name, err)
		}
		all = slices.DeleteFunc(all, func(s api.Snapshot) bool {
			return s.Deleted || s.Cursor() <= f.After || f.Name != "" && s.Name != f.Name || !f.Labels.Matches(s.Labels)
		})
		slices.SortFunc(all, func(x, y api.Snapshot) int { return strings.Compare(x.UUID, y.UUID) })
		if out = append(out, all...); f.Limit > 0 && len(out) >= f.Limit {
			return out[:f.Limit], nil
		}
	}
	return out, nil
}

// volumesToSearch returns the volumes that may have a matching snapshot, in order of UUID.
func volumesToSearch(s *catalog.State, scope api.Scope, f api.SnapshotFilter) (volumes []*catalog.Volume, err error) {
	var only *catalog.Volume
	if f.Volume != "" {
		if only, err = rules.FindInScope(s, scope, f.Volume); err != nil {
			return nil, err
		}
	}
	labelled := map[uuid.UUID]bool{}
	for _, info := range s.SnapshotInfos {
		labelled[info.Volume] = labelled[info.Volume] || f.Labels.Matches(info.Labels)
	}
	first, _, _ := strings.Cut(f.After, "@")
	for i := range s.Volumes {
		switch v := &s.Volumes[i]; {
		case only != nil && v != only, !scope.Includes(v.GivenName()), !rules.Allows(v, rules.ListSnapshots):
		case v.ID.String() >= first && (len(f.Labels) == 0 || labelled[v.ID]):
			volumes = append(volumes, v)
		}
	}
	slices.SortFunc(volumes, func(x, y *catalog.Volume) int { return slices.Compare(x.ID[:], y.ID[:]) })
	return volumes, nil
}
