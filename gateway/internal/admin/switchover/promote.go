package switchover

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

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/objectstore"
)

// mayRunAge is the oldest that the last report of a running site gets, with some slack.
const mayRunAge = 90 * time.Second

// PromoteSite implements api.StandbyService. It commits the role, claims the next term, restores
// the volumes, imports the configuration and begins to publish. Each of these can be repeated.
func (a *Service) PromoteSite(ctx context.Context, r api.PromoteSite) (api.Promoted, error) {
	if r.DryRun && r.Rebuild != nil {
		return api.Promoted{}, rules.Invalid(`a rebuild has no dry run: use "isergate recovery drill"`)
	} else if r.DryRun {
		return a.rehearsePromotion(ctx)
	}
	out := api.Promoted{Volumes: []api.PromotedVolume{}, Warnings: []string{}}
	role, end, err := a.beginRoleChange()
	if err != nil {
		return out, err
	}
	defer end()
	ctx = urgent(ctx)
	resumed := role.Role == catalog.Promoting
	if r.Rebuild != nil && resumed && role.Rebuild == uuid.Nil {
		return out, errUnfinished(role)
	} else if r.Rebuild != nil && !resumed {
		if role, err = a.beginRebuild(ctx, role, *r.Rebuild, r.Force, &out); err != nil {
			return out, fmt.Errorf("nothing was rebuilt: %w", err)
		} else if role.Rebuild == uuid.Nil {
			out.Warnings = append(out.Warnings, "the bucket's record is that of this site, so there is nothing to rebuild")
			return out, nil
		}
	}
	what := "promotion"
	if role.Rebuild != uuid.Nil {
		what = "rebuild"
	}
	switch role.Role {
	case "":
		return out, rules.Conflict(`this site is not a standby: run "isergate standby follow URL" first`)
	case catalog.Publishing:
		if errors.Is(errors.Join(slices.Collect(maps.Values(a.publisher.Publish(ctx)))...), standby.ErrTakenOver) {
			return out, rules.Conflict(`another site has been promoted: become its standby with "isergate standby follow URL" first`)
		}
		out.Warnings = append(out.Warnings, "this site is already active")
		return out, nil
	}
	url := cmp.Or(role.Home, role.URL)
	bucket, _, err := a.opt.VolumeVerbs.OpenSource(ctx, url)
	if err != nil {
		return out, err
	}
	if role.Rebuild == uuid.Nil || resumed { // beginRebuild has its own proof
		if err := a.opt.Buckets.Prove(ctx, url); err != nil {
			return out, fmt.Errorf("the %s cannot proceed: %w", what, err)
		}
	}
	if f := a.follower; !r.Force && f.Status().Unfenced == "" && f.StillWriting(ctx) {
		return out, rules.Conflict(`nothing was promoted: the active site is running, and reports writes that a promotion would lose. ` +
			`Run "isergate standby handover" there first, or stop it, or repeat with --force`)
	}
	reportAge := a.follower.Status().ReportAgeSeconds
	site, err := a.siteToPromote(ctx, bucket, role)
	if err == nil && role.Role != catalog.Promoting {
		role, err = a.beginPromotion(ctx, role, url, site, r.Force)
	}
	if err == nil {
		err = a.claim(ctx, bucket, role)
	}
	t := takeover{Service: a, bucket: bucket, role: role, site: site, resumed: resumed, force: r.Force}
	if err == nil {
		t.dropDeleted()
	}
	if err == nil && site.Record != nil {
		err = t.addUnrecorded(ctx, &out)
	}
	if err == nil {
		err = t.run(ctx, &out)
	}
	if err != nil {
		return out, err
	}
	var imported api.Imported
	export, warnings, err := t.prepareImport(ctx, url)
	if out.Warnings = append(out.Warnings, warnings...); err == nil {
		imported, err = a.opt.SiteConfig.Import(ctx, api.ImportConfig{Export: export, SkipMissing: true}, site.Secrets, true)
	}
	if err != nil {
		err = fmt.Errorf("the %s is unfinished, with %d of %s taken over, and must be repeated: %w",
			what, len(out.Volumes)-out.Failed, units.Count(len(out.Volumes), "volume"), err)
		if len(out.Warnings) > 0 { // a repetition would not give them again
			err = fmt.Errorf("%w\nWarnings:%s", err, units.Lines(out.Warnings))
		}
		return out, err
	}
	if role.Rebuild != uuid.Nil {
		a.inheritSettings(ctx, site.Record, &out)
	}
	out.Targets, out.HandedOver = len(site.Export.Targets), site.HandedOver
	out.Warnings = append(out.Warnings, t.adoptImports(ctx)...)
	for _, text := range UnknownVolumes(ctx, bucket, site, new(a.opt.Catalog.State())) {
		out.Warnings = append(out.Warnings, text)
		a.opt.Events.Emit("warning", "volume_left_out", uuid.Nil, text)
	}
	if text := a.shorterDelay(&site.Config); text != "" {
		out.Warnings = append(out.Warnings, text+`: set it with "isergate config set"`)
	}
	if text := site.LacksTokens(); text != "" && role.Home == "" {
		out.Warnings = append(out.Warnings, text)
	} else if !site.Whole && role.Home == "" {
		out.Warnings = append(out.Warnings, "the former site was below format level 5, so it has published no receipts, API tokens or reused LUN numbers: log all hosts out and in")
	}
	for _, v := range out.Volumes {
		if v.Error != "" { // which says more than that the import has skipped it
			imported.Warnings = slices.DeleteFunc(imported.Warnings, func(text string) bool { return strings.Contains(text, "("+v.UUID+")") })
		}
	}
	out.Warnings = slices.Concat(out.Warnings, site.Warnings(), imported.Warnings)
	if lost := a.withLostWrites(out.Volumes); len(lost.Volumes) > 0 {
		out.Lossless = false
		out.Warnings = append(out.Warnings, "acknowledged writes may be lost on "+lost.DescribeVolumes()+`: see "isergate problem list"`)
	}
	active := catalog.Standby{Role: catalog.Publishing, Term: role.Term, Claim: role.Claim}
	if role.Rebuild != uuid.Nil && site.Term == 0 { // it had no standby
		active.Role = ""
	}
	if len(site.Mirrors) > 0 && len(standby.MirrorsOf(a.opt.Catalog.State().Mirrors, url)) == 0 {
		active.URL = url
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
		return out, t.noteAwaited(out.Volumes)
	}
	if err := a.claim(ctx, bucket, role); err != nil { // a rival may have fenced some volumes again
		return out, err
	}
	if err := a.changeRole(role, active, nil); err != nil {
		return out, err
	}
	if role.Rebuild != uuid.Nil {
		a.finishRebuild(ctx, role, &out)
	} else {
		a.opt.Events.Emit("warning", "standby_promoted", uuid.Nil, fmt.Sprintf("the site has taken over %s and %s from %s",
			out.DescribeVolumes(), units.Count(out.Targets, "target"), url))
	}
	// The working sets are those in the bucket, and to compare them would wait for every volume's epoch.
	out.Warnings = append(out.Warnings, publishWarnings(a.publisher.PublishRecords(ctx))...)
	return out, nil
}

// prepareImport commits what must precede the LUNs, and returns what is left to import.
func (t *takeover) prepareImport(ctx context.Context, url string) (_ api.Export, warnings []string, _ error) {
	if t.role.Awaited != "" {
		return t.remainder()
	}
	mirrors, leftOut := t.admitMirrors(ctx)
	if err := ctx.Err(); err != nil {
		return api.Export{}, nil, err
	}
	inherited, err := t.inherit(ctx, t.site, mirrors, url)
	return t.site.Export, append(leftOut, inherited...), err
}

func (a *Service) withLostWrites(volumes []api.PromotedVolume) (lost api.Problem) {
	for _, v := range volumes {
		if v.Error == "" && a.opt.Ledger.LostWrites(uuid.MustParse(v.UUID)) != nil {
			lost.Volumes = append(lost.Volumes, v.Name)
			if v.Trashed {
				lost.Trashed = append(lost.Trashed, v.Name)
			}
		}
	}
	slices.Sort(lost.Trashed)
	return lost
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
		return was, rules.Conflict("nothing was promoted: %s. If that bucket is lost and no other site serves the volumes, repeat with --force", why)
	} else if why != "" && !force {
		return was, rules.Conflict("nothing was promoted: %s. Make sure that no other site serves the volumes, then repeat with --force", why)
	}
	next := catalog.Standby{Role: catalog.Promoting, URL: url, Term: site.Claimed + 1, Claim: uuid.New()}
	if cancels {
		next.Home = url
	} else if err := a.checkHeld(ctx, site, url); err != nil {
		return was, fmt.Errorf("nothing was promoted: %w", err)
	}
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
		return rules.Conflict(`cannot cancel the handover to %s: %w: repeat "isergate standby handover"; or make sure that the standby is not promoted, and use --force`, role.URL, err)
	}
	return nil
}

// claim makes the site a standby again if another site's promotion has won.
func (a *Service) claim(ctx context.Context, b objectstore.Bucket, role catalog.Standby) error {
	err := standby.Claim(ctx, b, role)
	if errors.Is(err, standby.ErrTakenOver) && role.Rebuild != uuid.Nil {
		return cmp.Or(a.changeRole(role, catalog.Standby{}, nil), error(rules.Conflict("another site has been rebuilt or promoted meanwhile, and takes the volumes over")))
	} else if errors.Is(err, standby.ErrTakenOver) {
		return cmp.Or(a.changeRole(role, catalog.Standby{Role: catalog.Following, URL: role.URL}, nil),
			error(rules.Conflict(`another site has been promoted meanwhile, and this site is its standby: see "isergate standby status"`)))
	} else if err != nil {
		return errBucket(err)
	}
	return nil
}

// checkHeld fails if this site still lists a volume that the followed site has taken over.
func (a *Service) checkHeld(ctx context.Context, site *standby.Site, url string) error {
	held := a.held(site)
	outcomes, err := a.stepVolumes(ctx, held, api.StandbyStep{Step: stepCompare, URL: url})
	if stale := namesWhere(held, outcomes, func(o stepOutcome) bool { return o.Restored }); len(stale) > 0 {
		return rules.Conflict(`this site has an outdated copy of %s: repeat "isergate standby follow" first`, units.Names("volume", stale))
	}
	return err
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
