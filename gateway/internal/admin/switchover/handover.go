package switchover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore"
)

const defaultHandoverWait = 10 * time.Minute

// HandOverSite implements api.StandbyService. It uploads while the volumes are still served, stores
// the configuration, removes the targets, releases each volume once the bucket has all of it, and
// then tells the standby.
func (a *Service) HandOverSite(ctx context.Context, r api.HandOverSite) (none api.Standby, _ error) {
	if !(r.TimeoutSeconds >= 0 && r.TimeoutSeconds <= 7*24*3600) {
		return none, rules.Invalid("invalid timeout of %g seconds: use 0 to one week", r.TimeoutSeconds)
	}
	role, end, err := a.beginRoleChange()
	if err != nil {
		return none, err
	}
	defer end()
	timeout := cmp.Or(settings.Duration(r.TimeoutSeconds), defaultHandoverWait)
	waiting, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	explain := func(err error) error {
		if waiting.Err() != nil && ctx.Err() == nil {
			return api.Errorf(api.CodeTimeout, "the uploads did not finish in %s: %w", timeout, err)
		}
		return err
	}
	switch role.Role {
	case "":
		return none, rules.Conflict(`this site has no standby: run "isergate standby publish" first`)
	case catalog.Promoting:
		return none, errUnfinished(role)
	case catalog.Following:
		if out, err := a.Standby(ctx); out.HandedOver || err != nil {
			return out, cmp.Or(err, a.checkRepeatedTo(role, r.To))
		}
		return none, rules.Conflict("this site is a standby: run the command at the active site")
	case catalog.HandingOver:
		if err := a.checkRepeatedTo(role, r.To); err != nil {
			return none, err
		}
	case catalog.Publishing:
		if role, err = a.beginHandover(waiting, role, r); err != nil {
			return none, fmt.Errorf("nothing was handed over: %w%s", explain(err), a.switchAdvice(ctx))
		}
	}
	var lost []string
	for _, v := range a.opt.Catalog.State().Volumes {
		if a.opt.Ledger.LostWrites(v.ID) != nil {
			lost = append(lost, v.Name)
		}
	}
	if err := a.finishHandover(waiting, role); err != nil {
		return none, fmt.Errorf(`the handover is unfinished, and the targets are offline: %w; repeat the command, or cancel it with "isergate standby promote"`, explain(err))
	}
	out, err := a.beginFollowing(ctx)
	out.Warnings = append(out.Warnings, describeLeftImports(new(a.opt.Catalog.State()))...)
	if len(lost) > 0 {
		out.Warnings = append(out.Warnings, "nobody has acknowledged the writes that "+units.Names("volume", lost)+" may have lost earlier: check the data after the promotion")
	}
	if passed := standby.MirrorsOf(a.opt.Catalog.State().Mirrors, role.URL); len(passed) > 0 {
		out.Warnings = append(out.Warnings, "the handover did not wait for "+units.Names("mirror", passed)+
			`. If the standby follows a mirror, run "isergate standby promote" here, and hand over again with --to NAME`)
	}
	return out, err
}

// switchAdvice names the way on if the volumes' bucket is unreachable and has a mirror.
func (a *Service) switchAdvice(ctx context.Context) string {
	for _, d := range (standbySource{a}).Destinations() {
		if d.Mirror == "" {
			continue
		}
		a.opt.Buckets.Ask(ctx, d.Home) // an idle site may not have noticed
		if down, _ := a.opt.Buckets.Outage(d.Home); down != nil {
			return fmt.Sprintf("\nthe bucket is unreachable: if it is lost for good, run \"isergate mirror switch %s\" first", d.Mirror)
		}
	}
	return ""
}

// checkRepeatedTo refuses to repeat a handover with another destination, which would have no effect.
func (a *Service) checkRepeatedTo(role catalog.Standby, to string) error {
	if to == "" {
		return nil
	}
	state := a.opt.Catalog.State()
	m, err := rules.FindMirror(&state, to)
	if err == nil && m.URL != role.URL {
		return rules.Conflict(`the handover went to %s, not to mirror %s: cancel it with "isergate standby promote" at this site, and then repeat this command`, api.ReadableURLs(role.URL), to)
	}
	return err
}

func (a *Service) beginHandover(ctx context.Context, was catalog.Standby, r api.HandOverSite) (catalog.Standby, error) {
	state, publisher := a.opt.Catalog.State(), a.publisher
	all := standbySource{a}.Destinations()
	i := slices.IndexFunc(all, func(d standby.Destination) bool { return d.Mirror == r.To })
	if i < 0 {
		return was, rules.NotFound(`there is no mirror %.80q of the volumes' bucket: see "isergate mirror list"`, r.To)
	}
	to := all[i]
	config := publisher.Config(&state, to)
	if err := cmp.Or(checkMovable(&state, config), a.checkLoggedOut(ctx, r.Force)); err != nil {
		return was, err
	}
	unfenced := a.opt.Buckets.Prove(ctx, to.URL)
	if errors.Is(unfenced, buckets.ErrConditionsLost) { // the standby would refuse; the next steps report an outage
		return was, unfenced
	}
	if _, err := a.stepVolumes(ctx, config.Volumes, api.StandbyStep{Step: stepUpload, URL: to.URL}); err != nil {
		return was, err
	}
	state = a.opt.Catalog.State()
	config = publisher.Config(&state, to)
	failed := publisher.Publish(ctx)
	if err := cmp.Or(failed[to.URL], failed[to.Home]); err != nil {
		return was, errBucket(err)
	}
	next := was
	next.Role, next.URL, next.Home = catalog.HandingOver, to.URL, to.Home
	return next, a.changeRole(was, next, func(s *catalog.State) error {
		if !reflect.DeepEqual(config, publisher.Config(s, to)) {
			return rules.Conflict("the configuration has changed meanwhile: repeat the command")
		}
		s.Targets, s.Schedules = nil, nil
		return checkMovable(s, config)
	})
}

// checkMovable refuses a handover that would leave a volume or a secret behind. A first import may stay.
func checkMovable(state *catalog.State, config *standby.Config) error {
	volumes := slices.DeleteFunc(slices.Clone(state.Volumes), func(v catalog.Volume) bool { return v.InFirstImport() })
	for _, v := range volumes {
		if err := rules.Allow(&v, rules.HandOver); err != nil && v.Deleting != nil { // a deletion may still be given up
			return fmt.Errorf("%w: wait for that; %s", err, rules.LostBucketAdvice(v.Name))
		} else if err != nil {
			return err
		}
	}
	if slices.ContainsFunc(volumes, func(v catalog.Volume) bool { return v.Bucket != volumes[0].Bucket }) {
		return rules.Conflict(`the volumes are in several buckets, and a standby follows one: move them with "isergate bucket repoint"`)
	}
	if lost := (&standby.Site{Config: *config}).Warnings(); len(lost) > 0 {
		return rules.Conflict("%s", lost[0])
	}
	return nil
}

func (a *Service) checkLoggedOut(ctx context.Context, force bool) error {
	sessions, err := a.opt.ClusterSessions(ctx)
	if n := len(sessions.Items); n > 0 && !force {
		return rules.Conflict(`initiators have %s: stop their I/O and log them out, see "isergate session list"; or end the sessions with --force`, units.Count(n, "session")).Because(api.ReasonTargetInUse)
	}
	return err
}

// handoverBucket returns the bucket that a handover goes to. A mirror has connections of its own.
func (a *Service) handoverBucket(ctx context.Context, role catalog.Standby) (objectstore.Bucket, error) {
	if m, err := a.runningMirror(role.URL); err == nil && role.URL != role.Home {
		return m.To, nil
	}
	return a.opt.Buckets.Open(ctx, role.URL)
}

func (a *Service) finishHandover(ctx context.Context, role catalog.Standby) error {
	b, err := a.handoverBucket(ctx, role)
	if err != nil {
		return errBucket(err)
	}
	next := catalog.Standby{Role: catalog.Following, URL: role.URL}
	if err := standby.MarkHandover(ctx, b, a.opt.Keys, role, false); errors.Is(err, standby.ErrTakenOver) {
		return a.changeRole(role, next, nil) // the status names the volumes that are left
	} else if err != nil {
		return errBucket(err)
	}
	if role.Home != role.URL {
		a.markHome(ctx, role)
	}
	site, err := a.readSite(ctx, b)
	if err != nil {
		return err
	}
	held := a.held(site)
	for _, v := range a.opt.Catalog.State().Volumes {
		if rules.Allows(&v, rules.Manage) && !v.InFirstImport() && !slices.ContainsFunc(held, func(x standby.Volume) bool { return x.ID == v.ID }) {
			return rules.Conflict("volume %s would be left behind, because the configuration in the bucket is older", v.Name)
		}
	}
	if _, err := a.stepVolumes(ctx, held, api.StandbyStep{Step: stepHandOver, URL: role.URL}); err != nil {
		return err
	}
	if err := standby.MarkHandover(ctx, b, a.opt.Keys, role, true); err != nil {
		return errBucket(err)
	}
	if err := a.changeRole(role, next, nil); err != nil {
		return err
	}
	var passedOn []uuid.UUID
	for _, v := range site.Volumes {
		if v.LostWrites != nil && reflect.DeepEqual(v.LostWrites, a.opt.Ledger.LostWrites(v.ID)) {
			passedOn = append(passedOn, v.ID)
		}
	}
	if len(passedOn) > 0 {
		_ = a.opt.Ledger.Acknowledge(ctx, passedOn, nil) // otherwise they are reported again after the way back
	}
	a.opt.Events.Emit("warning", "standby_handed_over", uuid.Nil, fmt.Sprintf("the site has handed %s over in %s, and is a standby", site.DescribeVolumes(), role.URL))
	return nil
}

// markHome tells a standby of the volumes' own bucket that they are going on in a mirror. The
// handover does not depend on it, so that it can be finished without that bucket.
func (a *Service) markHome(ctx context.Context, role catalog.Standby) {
	ctx, cancel := context.WithTimeout(ctx, formerHomeWait)
	defer cancel()
	b, err := a.opt.Buckets.Open(ctx, role.Home)
	if err == nil {
		err = standby.MarkHandover(ctx, b, a.opt.Keys, role, false)
	}
	if err != nil {
		a.opt.Logger.Warn("cannot record the handover in the first bucket", "bucket", role.Home, "err", err)
	}
}
