package switchover

import (
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore"
)

func errNotTakenOver(names []string) error {
	return rules.Conflict("this site still owns %s, which no other site has taken over in that bucket: "+
		`use "isergate standby handover", or finish the other site's promotion`, units.Names("volume", names))
}

func errDiverged(names []string) error {
	return rules.Conflict("the histories of %s have diverged: this site has changes that the other site lacks. "+
		"They are never merged; to follow the other site and keep these changes apart, repeat with --set-aside", units.Names("volume", names))
}

// FollowSite implements api.StandbyService.
func (a *Service) FollowSite(ctx context.Context, r api.FollowSite) (none api.Standby, _ error) {
	location, err := objectstore.ParseURL(r.URL)
	if err != nil {
		return none, rules.Invalid("%w", err)
	}
	was, end, err := a.beginRoleChange()
	if err != nil {
		return none, err
	}
	defer end()
	if was.Role == catalog.HandingOver || was.Role == catalog.Promoting {
		return none, errUnfinished(was)
	}
	url := location.String()
	b, err := a.opt.Buckets.OpenReadOnly(ctx, url)
	if err != nil {
		return none, err
	}
	defer b.Close()
	site, err := a.readSite(ctx, b)
	if err != nil {
		return none, err
	}
	_, by, err := standby.NewestClaim(ctx, b)
	if err != nil {
		return none, errBucket(err)
	}
	held := a.held(site)
	switch {
	case by == was.Claim && by != uuid.Nil:
		return none, rules.Conflict(`this site is the one that publishes in %s: to switch over, run "isergate standby handover"`, url)
	case was.Role == catalog.Publishing && len(held) == 0 && len(a.opt.Catalog.State().Volumes) > 0:
		return none, rules.Conflict(`this site publishes for a standby of its own: run "isergate standby stop" first`)
	}
	if err := a.checkYield(ctx, held, url, r.SetAside); err != nil {
		return none, fmt.Errorf("nothing was changed: %w", err)
	}
	next := catalog.Standby{Role: catalog.Following, URL: url}
	if err := a.changeRole(was, next, func(s *catalog.State) error {
		if was.Role == "" && len(held) > 0 { // it was stopped after the other site had taken over
			a.markHandedOver(s)
		}
		return unmap(s, held, site.Export.Targets)
	}); err != nil {
		return none, err
	}
	if was != next {
		a.opt.Events.Emit("info", "standby_following", uuid.Nil, "the site is a standby, and follows "+url)
	}
	outcomes, err := a.stepVolumes(ctx, held, api.StandbyStep{Step: stepYield, URL: url, SetAside: r.SetAside})
	if err != nil {
		return none, fmt.Errorf("the site is a standby, but has not given up all of its volumes: %w; then repeat the command", err)
	}
	out, err := a.beginFollowing(ctx)
	if was.Role == catalog.Following && was.URL != url {
		out.Warnings = append(out.Warnings, "this standby no longer follows "+api.ReadableURLs(was.URL)+
			", and drops its maps and cached data of volumes that the new bucket lacks; neither bucket is changed")
	}
	general := len(out.Warnings)
	for _, o := range outcomes {
		out.Warnings = append(out.Warnings, o.Warnings...)
	}
	slices.Sort(out.Warnings[general:])
	return out, err
}

// beginFollowing returns the status once every node has had the chance to read the bucket.
func (a *Service) beginFollowing(ctx context.Context) (api.Standby, error) {
	a.opt.Fleet.Propagate(ctx)
	a.follower.Poll(ctx)
	return a.Standby(ctx)
}

// checkYield refuses to give up volumes that no other site has, or that hold changes which it lacks.
func (a *Service) checkYield(ctx context.Context, held []standby.Volume, url string, setAside bool) error {
	outcomes, err := a.stepVolumes(ctx, held, api.StandbyStep{Step: stepCompare, URL: url})
	if err != nil {
		return fmt.Errorf(`cannot compare the two sites' histories: %w; retry, or discard this site's copy with "isergate volume delete --lost"`, err)
	}
	if own := namesWhere(held, outcomes, func(o stepOutcome) bool { return !o.Restored }); len(own) > 0 {
		return errNotTakenOver(own)
	}
	if diverged := namesWhere(held, outcomes, func(o stepOutcome) bool { return o.Diverged }); len(diverged) > 0 && !setAside {
		return errDiverged(diverged)
	}
	return nil
}

// unmap removes the LUNs and schedules of volumes, and their targets unless those have other LUNs.
func unmap(s *catalog.State, volumes []standby.Volume, published []api.ExportedTarget) error {
	gone, theirs := map[uuid.UUID]bool{}, map[string]bool{}
	for _, v := range volumes {
		gone[v.ID] = true
		s.Unschedule(v.ID)
	}
	s.Schedules = slices.DeleteFunc(s.Schedules, func(x catalog.Schedule) bool { // selections that this site no longer uses
		return len(gone) > 0 && !slices.ContainsFunc(s.Covered(&x), func(id uuid.UUID) bool { return !gone[id] })
	})
	for _, t := range published {
		theirs[t.Name] = len(volumes) > 0
	}
	kept := s.Targets[:0]
	for _, t := range s.Targets {
		mapped := len(t.LUNs) > 0
		t.LUNs = slices.DeleteFunc(t.LUNs, func(l catalog.LUN) bool { return gone[l.Volume] })
		if len(t.LUNs) > 0 || !mapped && !theirs[t.Name] {
			kept = append(kept, t)
		}
	}
	s.Targets = kept
	return nil
}
