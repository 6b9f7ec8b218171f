package switchover

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// rehearsePromotion makes the checks of standby_not_ready on every node, and reads each volume's log.
// It changes nothing, here or in a bucket.
func (a *Service) rehearsePromotion(ctx context.Context) (api.Promoted, error) {
	out := api.Promoted{DryRun: true, Volumes: []api.PromotedVolume{}, Warnings: []string{}}
	if err := a.opt.Volumes.Refresh(); err != nil {
		return out, err
	}
	state := a.opt.Catalog.State()
	role := state.Standby
	if role.Role == catalog.HandingOver {
		return out, errUnfinished(role)
	} else if role.Role != catalog.Following && role.Role != catalog.Promoting {
		return out, rules.Conflict(`this site is not a standby: run the command at a site that has run "isergate standby follow URL"`)
	}
	b, err := a.opt.Buckets.OpenReadOnly(ctx, role.URL)
	if err != nil {
		return out, err
	}
	defer b.Close()
	site, err := a.siteToPromote(ctx, b, role)
	if err != nil {
		return out, err
	}
	out.Targets, out.HandedOver = len(site.Export.Targets), site.HandedOver
	out.Obstacles = append(site.Obstacles(&state, role.URL), a.checkNodes(ctx)...)
	if role.Role == catalog.Following {
		out.Warnings = append(out.Warnings, site.Overlaps(&state)...)
		if why := site.Unfenced(); why != "" {
			out.Warnings = append(out.Warnings, "the promotion needs --force: "+why)
		}
		if err := a.checkHeld(ctx, site, role.URL); err != nil {
			out.Obstacles = append(out.Obstacles, err.Error())
		}
	}
	t := takeover{Service: a, bucket: b, role: role, site: site, resumed: role.Role == catalog.Promoting}
	if t.reports, err = site.ReadReports(ctx, b, a.opt.Keys); err != nil {
		return out, errBucket(err)
	}
	for i, found := range t.verify(ctx) {
		v := site.Volumes[i]
		if found.err != nil {
			found.loss = found.err.Error()
		}
		if out.Volumes = append(out.Volumes, api.PromotedVolume{UUID: v.ID.String(), Name: v.Name, Error: found.loss, Trashed: v.Trashed()}); found.loss != "" {
			out.Failed++
			out.Obstacles = append(out.Obstacles, fmt.Sprintf("volume %s: %s", v.Name, found.loss))
		}
	}
	slices.SortFunc(out.Volumes, func(x, y api.PromotedVolume) int { return cmp.Compare(x.Name, y.Name) })
	out.Warnings = append(out.Warnings, UnknownVolumes(ctx, b, site, &state)...)
	return out, ctx.Err()
}

// checkNodes runs checkAccess on each node that would take volumes over.
func (a *Service) checkNodes(ctx context.Context) (obstacles []string) {
	for _, id := range a.standbyNodes(true) {
		found, err := a.opt.Fleet.AtNode(id).StandbyStep(ctx, api.StandbyStep{Step: stepAccess})
		if err != nil {
			found.Warnings = []string{"cannot check its keys and permissions, which needs release 0.4.0: " + err.Error()}
		}
		for _, text := range found.Warnings {
			obstacles = append(obstacles, "node "+a.opt.NodeName(id)+": "+text)
		}
	}
	return obstacles
}

// checkAccess lists the keys and permissions that this node lacks.
func (a *Service) checkAccess(ctx context.Context, url string) []string {
	b, err := a.opt.Buckets.OpenReadOnly(ctx, url)
	if err != nil {
		return []string{err.Error()}
	}
	defer b.Close()
	site, err := a.readSite(ctx, b)
	if err != nil {
		return []string{err.Error()}
	}
	return a.follower.CheckAccess(ctx, b, url, site)
}
