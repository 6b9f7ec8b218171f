package switchover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/siteconfig"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// A rebuild is a promotion that starts from a site's record instead of following it.

// quietFor is how long a site must have uploaded nothing to count as stopped. It is three default
// recovery points.
const quietFor = 15 * time.Second

// FindRecord is standby.FindRecord with errors for an operator.
func FindRecord(ctx context.Context, b objectstore.Bucket, keys *volumelog.KeyRing, site string, self uuid.UUID) (*standby.Record, error) {
	r, err := standby.FindRecord(ctx, b, keys, site, self)
	switch url := api.ReadableURLs(b.URL()); {
	case errors.Is(err, standby.ErrNoRecord) && site != "":
		return nil, rules.NotFound("%s holds no record of site %.40q: leave out --site to list the sites", url, site)
	case errors.Is(err, standby.ErrNoRecord):
		return nil, rules.NotFound(`%s holds no site record: check the URL and its prefix, and that any "bucket copy" to it has finished. `+
			`For a site below format level 6, or a copy of only some volumes, use "isergate volume restore --all"`, url)
	case errors.Is(err, volumelog.ErrKeyMissing):
		return nil, rules.Conflict("cannot open the site's record: %w", err).Because(api.ReasonKeyMissing)
	case errors.Is(err, objectstore.ErrCorrupt):
		return nil, rules.Conflict(`the site's record is damaged: %w; use a mirror, an earlier state of a versioned bucket ("isergate bucket copy --at"), or "isergate volume restore --all"`, err)
	case errors.As(err, new(standby.AmbiguousError)):
		return nil, rules.Conflict("%w", err)
	case err != nil:
		return nil, errBucket(err)
	case r.Export.Version != siteconfig.ExportVersion:
		return nil, rules.Conflict("the site's record has export version %d, and this release reads version %d: upgrade it", r.Export.Version, siteconfig.ExportVersion)
	}
	return r, nil
}

// beginRebuild makes the checks that a repeated rebuild skips, and commits the role. It leaves the role
// as it is if the record is this site's own.
func (a *Service) beginRebuild(ctx context.Context, was catalog.Standby, r api.RebuildSite, force bool, out *api.Promoted) (catalog.Standby, error) {
	state := a.opt.Catalog.State()
	if err := rules.Require(&state, rules.Rebuild); err != nil {
		return was, err
	} else if was.Role == catalog.Following {
		return was, rules.Conflict(`this site is a standby: run "isergate standby promote", or "isergate standby stop" first`)
	} else if was.Role == catalog.HandingOver {
		return was, errUnfinished(was)
	}
	b, url, err := a.opt.VolumeVerbs.OpenSource(ctx, cmp.Or(r.From, a.opt.Buckets.Home()))
	if err != nil {
		return was, err
	}
	if err := standby.CheckDelay(ctx, b, a.opt.Keys); err != nil {
		return was, err
	}
	self := a.opt.Identity()
	record, err := FindRecord(ctx, b, a.opt.Keys, r.Site, self.Site)
	switch {
	case err != nil || record.Site == self.Site:
		return was, err
	case was.Role == catalog.Publishing:
		return was, rules.Conflict(`this site publishes for a standby of its own: run "isergate standby stop" first`)
	case len(a.held(record.AsSite())) > 0 && a.checkHeld(ctx, record.AsSite(), url) != nil:
		return was, rules.Conflict(`this site lists outdated or unavailable copies of that site's volumes: remove them with "isergate volume delete --lost", or use a new data directory`)
	}
	if text := a.otherAuthority(record); text != "" {
		out.Warnings = append(out.Warnings, text)
	}
	if !force {
		if text := cmp.Or(a.shorterDelay(&record.Config), a.otherAuthority(record)); text != "" {
			return was, rules.Conflict(`%s: stop the node, and run "isergate init --bucket URL --key-file FILE --existing-site"; or if that is intended, as after a theft, add --force`, text)
		}
		if err := checkStopped(ctx, b, record, a.opt.Clock.Earliest()); err != nil {
			return was, err
		}
	}
	if record.IsCluster() && !self.IsCluster() && !r.Standalone {
		return was, rules.Conflict(`the site was a cluster: run "isergate cluster init" first, or add --standalone, which lowers the policy quorum to local`).Because(api.ReasonNotMember)
	}
	if !force {
		if err := a.checkMirrorsQuiet(ctx, record, url); err != nil {
			return was, err
		}
	}
	if err := a.opt.Buckets.Prove(ctx, url); err != nil {
		return was, err
	}
	claimed, _, err := standby.NewestClaim(ctx, b)
	if err != nil {
		return was, errBucket(err)
	}
	next := catalog.Standby{Role: catalog.Promoting, URL: url, Term: claimed + 1, Claim: uuid.New(), Rebuild: record.Site}
	return next, a.changeRole(was, next, nil)
}

// checkStopped refuses a site that may go on writing, or that has left the bucket. Here an idle site
// looks like a lost one.
func checkStopped(ctx context.Context, b objectstore.Bucket, r *standby.Record, now time.Time) error {
	if r.MovedTo != "" {
		return rules.Conflict("the site has moved its volumes to %s, so this bucket is outdated: use that one, or if it is lost, add --force", api.ReadableURLs(r.MovedTo))
	} else if r.MirrorOf != "" {
		return rules.Conflict("the bucket is a mirror of %s, so a rebuild cannot fence the site, and may lack its newest data. "+
			"Use that bucket, or if it is lost, make sure that the site is stopped and add --force", api.ReadableURLs(r.MirrorOf))
	}
	before, err := standby.ReadEnds(ctx, b, r)
	if err != nil {
		return errBucket(err)
	}
	// The longer span allows for the other site's clock, and for a late upload.
	recent := standby.Record{Config: standby.Config{Volumes: slices.DeleteFunc(slices.Clone(r.Volumes), func(v standby.Volume) bool {
		return now.Sub(before[v.ID].Time) > mayRunAge
	})}}
	for began := time.Now(); len(recent.Volumes) > 0 && time.Since(began) < quietFor; {
		if err := backoff.Sleep(ctx, quietFor/5); err != nil {
			return err
		}
		after, err := standby.ReadEnds(ctx, b, &recent)
		if err != nil {
			return errBucket(err)
		}
		for _, v := range recent.Volumes {
			if after[v.ID].LSN > before[v.ID].LSN {
				return rules.Conflict(`the site is running, and has just uploaded writes of volume %s. A rebuild takes its volumes away: `+
					`for a test use "isergate recovery drill"; otherwise stop the site, or add --force`, v.Name)
			}
		}
	}
	return nil
}

// siteToPromote reads what a promotion or a rebuild brings back.
func (a *Service) siteToPromote(ctx context.Context, b objectstore.Bucket, role catalog.Standby) (*standby.Site, error) {
	if err := standby.CheckDelay(ctx, b, a.opt.Keys); err != nil {
		return nil, err
	}
	if role.Rebuild == uuid.Nil {
		return a.readSite(ctx, b)
	}
	r, err := FindRecord(ctx, b, a.opt.Keys, role.Rebuild.String(), uuid.Nil)
	if api.CodeOf(err) == api.CodeNotFound {
		return nil, rules.Conflict(`the record of the site is gone, so another site may have been rebuilt: end this rebuild with "isergate standby stop"`)
	} else if err != nil {
		return nil, err
	}
	return r.AsSite(), nil
}

// addUnrecorded has a rebuild also restore the volumes that are newer than the record. It notes the
// unfinished imports for adoptImports.
func (t *takeover) addUnrecorded(ctx context.Context, out *api.Promoted) error {
	search, cancel := context.WithTimeout(ctx, scanWait)
	defer cancel()
	var own []uuid.UUID
	if t.resumed { // it may have fenced a volume without listing it
		own = t.standbyNodes(false)
	}
	found, err := t.site.Record.Unrecorded(search, t.bucket, own)
	state := t.opt.Catalog.State()
	t.imports = slices.DeleteFunc(slices.Clone(found), func(v standby.Volume) bool { return !v.FirstImport })
	found = slices.DeleteFunc(found, func(v standby.Volume) bool {
		return v.FirstImport || !t.role.Awaits(v.ID.String()) && state.VolumeByID(v.ID) != nil
	})
	if err != nil || len(found) == 0 { // UnknownVolumes names what is left out
		return ctx.Err()
	}
	var names []string
	for _, v := range found {
		names = append(names, v.Name)
	}
	site := *t.site
	site.Volumes = slices.Concat(site.Volumes, found)
	t.site, t.unrecorded = &site, found
	out.Warnings = append(out.Warnings, fmt.Sprintf("the site's record of %s is outdated, and lacks %s: attach what was restored, "+
		"and repeat all later changes, such as revoking tokens", site.Record.Time.Format(time.RFC3339), units.Names("volume", names)))
	return nil
}

// finishRebuild puts this site's record in the place of the former one.
func (a *Service) finishRebuild(ctx context.Context, role catalog.Standby, out *api.Promoted) {
	a.opt.Events.Emit("warning", "site_rebuilt", uuid.Nil, fmt.Sprintf("the site was rebuilt with %s and %s from %s",
		out.DescribeVolumes(), units.Count(out.Targets, "target"), role.URL))
	if err := a.recorder.Store(ctx, role.URL, role.Rebuild); err != nil {
		out.Warnings = append(out.Warnings, "the bucket may not have this site's record yet, and the gateway keeps trying: "+err.Error())
	}
	if home := a.opt.Buckets.Home(); home != role.URL {
		out.Warnings = append(out.Warnings, fmt.Sprintf("the volumes stay in %s, but new ones go to %s: set bucket.url to the first", api.ReadableURLs(role.URL), api.ReadableURLs(home)))
	}
}
