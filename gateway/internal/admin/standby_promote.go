package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// mayRunAge is the oldest that the last report of a running site gets, with some slack.
const mayRunAge = 90 * time.Second

// PromoteSite implements api.StandbyService. It commits the role, claims the next term, restores
// the volumes, imports the configuration and begins to publish. Each of these can be repeated.
func (a *Service) PromoteSite(ctx context.Context, r api.PromoteSite) (api.Promoted, error) {
	out := api.Promoted{Volumes: []api.PromotedVolume{}, Warnings: []string{}}
	role, end, err := a.beginRoleChange()
	if err != nil {
		return out, err
	}
	defer end()
	ctx = urgent(ctx)
	switch role.Role {
	case "":
		return out, conflict(`this site is not a standby: run "isergate standby follow URL" first`)
	case catalog.Publishing:
		if errors.Is(errors.Join(slices.Collect(maps.Values(a.standby.publisher.Publish(ctx)))...), standby.ErrTakenOver) {
			return out, conflict(`another site has been promoted: become its standby with "isergate standby follow URL" first`)
		}
		out.Warnings = append(out.Warnings, "this site is already active")
		return out, nil
	}
	url := cmp.Or(role.Home, role.URL)
	bucket, _, err := a.openSource(ctx, url)
	if err != nil {
		return out, err
	}
	reportAge := a.standby.follower.Status().ReportAgeSeconds
	site, err := a.readSite(ctx, bucket)
	if err == nil && role.Role != catalog.Promoting {
		role, err = a.beginPromotion(ctx, role, url, site, r.Force)
	}
	if err == nil {
		err = a.claim(ctx, bucket, role)
	}
	if err == nil {
		err = a.promoteVolumes(ctx, bucket, url, site, &out)
	}
	if err != nil {
		return out, err
	}
	imported, err := a.importConfig(ctx, api.ImportConfig{Export: site.Export, SkipMissing: true}, site.Secrets, true)
	if err != nil {
		return out, fmt.Errorf("the promotion is unfinished, with %d of %s taken over, and must be repeated: cannot import the targets: %w",
			len(out.Volumes)-out.Failed, units.Count(len(out.Volumes), "volume"), err)
	}
	out.Targets, out.Lossless = len(site.Export.Targets), site.HandedOver
	for _, v := range out.Volumes {
		if v.Error != "" { // which says more than that the import has skipped it
			imported.Warnings = slices.DeleteFunc(imported.Warnings, func(text string) bool { return strings.Contains(text, "("+v.UUID+")") })
		}
	}
	out.Warnings = slices.Concat(out.Warnings, site.Warnings(), imported.Warnings)
	if lost := a.withLostWrites(out.Volumes); len(lost) > 0 {
		out.Lossless = false
		out.Warnings = append(out.Warnings, "this site reports lost writes on "+units.Names("volume", lost)+`: see "isergate problem list"`)
	}
	if len(site.Mirrors) > 0 && len(standby.MirrorsOf(a.opt.Catalog.State().Mirrors, url)) == 0 {
		out.Warnings = append(out.Warnings, "the former site had "+units.Names("mirror", site.Mirrors)+", but this site has no mirror of "+
			api.ReadableURLs(url)+`: add one with "isergate mirror add"`)
	}
	if elsewhere := cmp.Or(site.MovedTo, site.MirrorOf); elsewhere != "" && !site.HandedOver {
		out.Warnings = append(out.Warnings, "the former site is NOT fenced: it can go on writing to "+elsewhere+"; stop it, or cut its initiators off")
	} else if reportAge != nil && *reportAge < mayRunAge.Seconds() && !site.HandedOver {
		out.Warnings = append(out.Warnings, fmt.Sprintf("the former site reported %.0fs before the promotion, and may still be running: "+
			"stop its initiators now, because this site does not get the writes that it still acknowledges", *reportAge))
	}
	if out.Failed > 0 {
		return out, nil
	}
	if err := a.claim(ctx, bucket, role); err != nil { // a rival may have fenced some volumes again
		return out, err
	}
	if err := a.changeRole(role, catalog.Standby{Role: catalog.Publishing, Term: role.Term, Claim: role.Claim}, nil); err != nil {
		return out, err
	}
	a.opt.Events.Emit("warning", "standby_promoted", uuid.Nil, fmt.Sprintf("the site has taken over %s and %s from %s",
		units.Count(len(out.Volumes), "volume"), units.Count(out.Targets, "target"), url))
	out.Warnings = append(out.Warnings, a.publishNow(ctx)...)
	return out, nil
}

func (a *Service) withLostWrites(volumes []api.PromotedVolume) (names []string) {
	for _, v := range volumes {
		if a.opt.Ledger.LostWrites(uuid.MustParse(v.UUID)) != nil {
			names = append(names, v.Name)
		}
	}
	return names
}

// urgent lets a promotion's requests go before the background work of the volumes that it has restored.
func urgent(ctx context.Context) context.Context { return fair.WithFlow(ctx, fair.Flow{Urgent: true}) }

// beginPromotion makes the checks that a repeated promotion skips, and commits the role.
func (a *Service) beginPromotion(ctx context.Context, was catalog.Standby, url string, site *standby.Site, force bool) (catalog.Standby, error) {
	cancels := was.Role == catalog.HandingOver
	if cancels {
		if err := a.checkCancel(ctx, was); err != nil && !force {
			return was, err
		}
	} else if why := site.Unfenced(); site.MovedTo != "" && !force {
		return was, conflict("nothing was promoted: %s. If that bucket is lost and no other site serves the volumes, repeat with --force", why)
	} else if why != "" && !force {
		return was, conflict("nothing was promoted: %s. Make sure that no other site serves the volumes, then repeat with --force", why)
	}
	if held := a.held(site); len(held) > 0 && !cancels {
		outcomes, err := a.atOwners(ctx, held, api.StandbyStep{Step: stepCompare, URL: url})
		if err != nil {
			return was, fmt.Errorf("nothing was promoted: %w", err)
		}
		if stale := namesWhere(held, outcomes, func(o stepOutcome) bool { return o.Restored }); len(stale) > 0 {
			return was, conflict(`nothing was promoted: this site has an outdated copy of %s: repeat "isergate standby follow" first`, units.Names("volume", stale))
		}
	}
	next := catalog.Standby{Role: catalog.Promoting, URL: url, Term: site.Claimed + 1, Claim: uuid.New()}
	return next, a.changeRole(was, next, nil)
}

// checkCancel refuses to cancel a handover once the standby may have acted on it.
func (a *Service) checkCancel(ctx context.Context, role catalog.Standby) error {
	b, err := a.handoverBucket(ctx, role)
	if err == nil {
		err = standby.Claim(ctx, b, role)
	}
	var site *standby.Site
	if err == nil {
		site, err = a.readSite(ctx, b)
	}
	if err == nil && site.HandedOver {
		err = errors.New("it is complete there")
	}
	if err != nil {
		return conflict(`cannot cancel the handover to %s: %w: repeat "isergate standby handover"; or make sure that the standby is not promoted, and use --force`, role.URL, err)
	}
	return nil
}

// claim makes the site a standby again if another site's promotion has won.
func (a *Service) claim(ctx context.Context, b objectstore.Bucket, role catalog.Standby) error {
	err := standby.Claim(ctx, b, role)
	if errors.Is(err, standby.ErrTakenOver) {
		return cmp.Or(a.changeRole(role, catalog.Standby{Role: catalog.Following, URL: role.URL}, nil),
			error(conflict(`another site has been promoted meanwhile, and this site is its standby: see "isergate standby status"`)))
	} else if err != nil {
		return errBucket(err)
	}
	return nil
}

// promoteVolumes restores the volumes that the site lacks, and waits until all are served.
func (a *Service) promoteVolumes(ctx context.Context, b objectstore.Bucket, url string, site *standby.Site, out *api.Promoted) error {
	uncopied, err := volumelog.IncompleteCopies(ctx, b)
	if err != nil {
		return errBucket(err)
	}
	state := a.opt.Catalog.State()
	missing := slices.DeleteFunc(slices.Clone(site.Volumes), func(v standby.Volume) bool {
		return state.VolumeByID(v.ID) != nil || slices.Contains(uncopied, v.ID)
	})
	alive := a.standbyNodes(true)
	outcomes := map[uuid.UUID]stepOutcome{}
	for i, o := range a.runSteps(ctx, missing, api.StandbyStep{Step: stepPromote, URL: url}, func(id uuid.UUID) uuid.UUID { return standby.NodeOf(id, alive) }) {
		outcomes[missing[i].ID] = o
	}
	if err := cmp.Or(ctx.Err(), a.opt.Volumes.Refresh()); err != nil {
		return err
	}
	results := make([]api.PromotedVolume, len(site.Volumes))
	var serving errgroup.Group
	serving.SetLimit(parallelSteps)
	for i, v := range site.Volumes {
		o := outcomes[v.ID]
		if out.Warnings = append(out.Warnings, o.Warnings...); o.Absent {
			out.Warnings = append(out.Warnings, "volume "+v.Name+" is left out: it has not reached the bucket, or was purged")
			continue
		}
		if state.VolumeByID(v.ID) == nil && slices.Contains(uncopied, v.ID) {
			o.err = buckets.ErrIncompleteCopy
		}
		serving.Go(func() error {
			result := &results[i]
			if result.UUID, result.Name = v.ID.String(), v.Name; !o.LastWrite.IsZero() {
				result.LastWrite = &o.LastWrite
			}
			if o.err == nil {
				_, o.err = a.awaitServed(ctx, v.ID)
			}
			if o.err != nil {
				result.Error = o.err.Error()
			}
			return nil
		})
	}
	_ = serving.Wait() // no function fails
	for _, result := range results {
		if result.UUID != "" {
			out.Volumes = append(out.Volumes, result)
		}
		if result.Error != "" {
			out.Failed++
		}
	}
	slices.SortFunc(out.Volumes, func(x, y api.PromotedVolume) int { return cmp.Compare(x.Name, y.Name) })
	return ctx.Err()
}

// held returns the volumes of another site's configuration that this site lists too.
func (a *Service) held(site *standby.Site) []standby.Volume {
	state := a.opt.Catalog.State()
	return slices.DeleteFunc(slices.Clone(site.Volumes), func(v standby.Volume) bool { return state.VolumeByID(v.ID) == nil })
}

func namesWhere(volumes []standby.Volume, outcomes []stepOutcome, is func(stepOutcome) bool) (names []string) {
	for i, o := range outcomes {
		if is(o) {
			names = append(names, volumes[i].Name)
		}
	}
	slices.Sort(names)
	return names
}
