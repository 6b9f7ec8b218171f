// Package switchover changes a site's role: it publishes, follows, hands over and promotes.
package switchover

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/admin/siteconfig"
	"github.com/isergate/isergate/gateway/internal/admin/volumes"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/mirror"
	"github.com/isergate/isergate/gateway/internal/mirrors"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/sitesetup"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Options of a Service.
type Options struct {
	*base.Node
	Settings        api.SettingsService
	VolumeVerbs     *volumes.Service
	SiteConfig      *siteconfig.Service
	Engine          *cache.Engine
	Mirrors         *mirrors.Service
	Ledger          *health.Ledger
	Keys            *volumelog.KeyRing
	Current         func() *config.Config
	Identity        func() standby.Identity
	Setup           func() (sitesetup.Setup, error)
	AdmitMirror     func(s *catalog.State, entry *catalog.Mirror) error
	AdmitTakeOver   func(ctx context.Context, entry *catalog.Mirror, remedy string) error
	FenceVolume     func(ctx context.Context, name string) error
	ClusterSessions func(ctx context.Context) (api.Gathered[api.Session], error)
}

// pollWait bounds how long a status waits for the bucket. It is below fleet.PeerTimeout.
const pollWait = 1500 * time.Millisecond

// redirectWait bounds how long a switch waits for the old bucket, which may be lost.
const redirectWait = 5 * time.Second

// Service holds the verbs.
type Service struct {
	opt       Options
	publisher *standby.Publisher
	recorder  *standby.Recorder
	follower  *standby.Follower
	changing  sync.Mutex  // one change of role at a time
	running   atomic.Bool // changing is held
	logEnds   sync.Map    // see logEnd
}

// Init must precede all other calls.
func (a *Service) Init(o Options) {
	a.opt = o
	a.publisher = standby.NewPublisher(standbySource{a}, a.opt.Keys)
	a.publisher.DeletionDelay = o.Volumes.DeletionDelay
	a.recorder = a.publisher.NewRecorder(standby.RecorderOptions{Identity: o.Identity, Setup: o.Setup, Event: o.Events.Emit})
	a.follower = standby.NewFollower(standby.FollowerOptions{
		State: a.opt.Catalog.State, Nodes: func() []uuid.UUID { return a.standbyNodes(false) }, Engine: a.opt.Engine, Follow: a.opt.Volumes.Follow,
		Open: a.opt.Buckets.OpenReadOnly, Keys: a.opt.Keys, Event: a.opt.Events.Emit, Revoke: a.followRevocations,
		SingleWriter: a.opt.Buckets.SingleWriter,
		OpenWritable: func(ctx context.Context, m *catalog.Mirror) (objectstore.Bucket, error) {
			return a.opt.Buckets.OpenMirror(ctx, m, false)
		},
	})
}

// Schedule records, publishes or follows, as the site's role says, for the rest of the term.
func (a *Service) Schedule(term *jobs.Term) {
	a.publisher.Schedule(term)
	a.recorder.Schedule(term)
	a.follower.Schedule(term)
}

// VerifyRecord is standby.Recorder.Verify.
func (a *Service) VerifyRecord(ctx context.Context, url string, maxAge time.Duration) error {
	return a.recorder.Verify(ctx, url, maxAge)
}

// StoreRecords is standby.Recorder.StoreAll.
func (a *Service) StoreRecords(ctx context.Context) error { return a.recorder.StoreAll(ctx) }

// UpdateRecord is standby.Recorder.Update.
func (a *Service) UpdateRecord(ctx context.Context) error { return a.recorder.Update(ctx) }

// Undecided returns the IDs of the problems that Health cannot rule out yet.
func (a *Service) Undecided() []string {
	return append(a.follower.Undecided(), a.publisher.Undecided()...)
}

// FollowerStatus describes the volumes that this node follows.
func (a *Service) FollowerStatus() api.Standby { return a.follower.Status() }

// Health returns this node's part of the site's health.
func (a *Service) Health() api.StandbyHealth {
	if a.opt.Fleet.Ready() != nil { // the role may be outdated
		return api.StandbyHealth{}
	}
	running := a.running.Load() // before the role, which a command changes before it ends
	state := a.opt.Catalog.State()
	switch state.Standby.Role {
	case catalog.Promoting:
		if state.Standby.Rebuild != uuid.Nil {
			return api.StandbyHealth{Unfinished: "rebuild", Running: running || a.running.Load()}
		}
		return api.StandbyHealth{Unfinished: "promote", Running: running || a.running.Load()}
	case catalog.HandingOver:
		return api.StandbyHealth{Unfinished: "handover", Running: running || a.running.Load()}
	}
	h := cmp.Or(a.follower.Health(), a.publisher.Health())
	h.Unmirrored = unmirrored(&state)
	return h
}

// standbyNodes returns the nodes that may own volumes. A node that is down keeps its share of the
// followed ones, so that a restart does not empty its cache.
func (a *Service) standbyNodes(alive bool) (ids []uuid.UUID) {
	for _, n := range a.opt.Fleet.Nodes(context.Background()) {
		if n.State == "up" && (n.Alive || !alive) {
			ids = append(ids, uuid.MustParse(n.ID))
		}
	}
	return ids
}

// beginRoleChange returns the current role. The caller calls end.
func (a *Service) beginRoleChange() (role catalog.Standby, end func(), err error) {
	if !a.changing.TryLock() {
		return role, nil, rules.Conflict("another standby command is running on this node").Because(api.ReasonInProgress)
	}
	err = cmp.Or(a.opt.Volumes.Refresh(), a.opt.Fleet.Ready())
	state := a.opt.Catalog.State()
	if err = cmp.Or(err, rules.Require(&state, rules.Standby)); err != nil {
		a.changing.Unlock()
		return role, nil, err
	}
	a.running.Store(true)
	return state.Standby, func() {
		a.running.Store(false)
		a.changing.Unlock()
	}, nil
}

// changeRole commits next, and the changes of also, unless a command on another node came first.
func (a *Service) changeRole(was, next catalog.Standby, also func(*catalog.State) error) error {
	_, err := a.opt.Volumes.Update(func(s *catalog.State) error {
		if s.Standby != was {
			return rules.Conflict(`another standby command has changed the site's role: see "isergate standby status"`)
		}
		if also != nil {
			if err := also(s); err != nil {
				return err
			}
		}
		a.markTokens(s, next.Role)
		s.SetStandby(next)
		return nil
	})
	a.follower.Apply()
	return err
}

func errUnfinished(site catalog.Standby) error {
	if site.Rebuild != uuid.Nil {
		return rules.Conflict(`a rebuild is unfinished: repeat "isergate recovery rebuild"`)
	} else if site.Role == catalog.Promoting {
		return rules.Conflict(`a promotion is unfinished: repeat "isergate standby promote"`)
	}
	return rules.Conflict(`a handover is unfinished: repeat "isergate standby handover", or cancel it with "isergate standby promote"`)
}

// readSite returns the configuration that is published in a bucket.
func (a *Service) readSite(ctx context.Context, b objectstore.Bucket) (*standby.Site, error) {
	site, err := standby.Read(ctx, b, a.opt.Keys)
	switch {
	case errors.Is(err, standby.ErrNotPublished):
		return nil, rules.NotFound(`no site publishes its configuration in %s: check the URL, and run "isergate standby publish" at the active site`, b.URL())
	case errors.Is(err, volumelog.ErrKeyMissing):
		return nil, rules.Conflict("%w", err).Because(api.ReasonKeyMissing)
	case err != nil:
		return nil, errBucket(err)
	case site.Export.Version != siteconfig.ExportVersion:
		return nil, rules.Conflict("the active site publishes export version %d, and this gateway reads version %d: upgrade it", site.Export.Version, siteconfig.ExportVersion)
	}
	return site, nil
}

func errBucket(err error) error {
	if errors.Is(err, standby.ErrTakenOver) { // the store works
		return api.Errorf(api.CodeUnavailable, `%w: see "isergate standby status"`, err)
	}
	return api.Errorf(api.CodeUnavailable, "%w", buckets.Advised(err))
}

// Standby implements api.StandbyService.
func (a *Service) Standby(ctx context.Context) (api.Standby, error) {
	out, _ := a.NodeStandby(ctx) // it never fails
	own := out
	out.Volumes = []api.StandbyVolume{}
	for _, x := range fleet.EachNode(ctx, a.opt.Fleet, own, fleet.Node.NodeStandby) {
		if x.Err != nil && out.Role == string(catalog.Following) {
			out.Warnings = append(out.Warnings, "node "+x.Node.Name+" does not answer, so its volumes are not listed, and would be promoted with an empty cache: "+x.Err.Error())
		}
		out.TotalVolumes = max(out.TotalVolumes, x.Value.TotalVolumes)
		out.TrashedVolumes = max(out.TrashedVolumes, x.Value.TrashedVolumes)
		out.StandbyHealth, out.Volumes = cmp.Or(out.StandbyHealth, x.Value.StandbyHealth), append(out.Volumes, x.Value.Volumes...)
	}
	slices.SortFunc(out.Volumes, func(x, y api.StandbyVolume) int { return cmp.Compare(x.Name, y.Name) })
	return out, ctx.Err()
}

// NodeStandby implements api.StandbyService.
func (a *Service) NodeStandby(ctx context.Context) (api.Standby, error) {
	polling, cancel := context.WithTimeout(ctx, pollWait)
	defer cancel()
	a.follower.Poll(polling)
	state, out := a.opt.Catalog.State(), a.follower.Status()
	out.Role, out.Buckets = cmp.Or(string(state.Standby.Role), "none"), []string{}
	switch state.Standby.Role {
	case "":
	case catalog.Publishing:
		out.StandbyHealth = a.Health()
		var fullest *standby.Config // a standby of any other bucket warns of what that lacks
		for _, d := range (standbySource{a}).Destinations() {
			out.Buckets = append(out.Buckets, d.URL)
			if c := a.publisher.Config(&state, d); fullest == nil || len(c.Volumes) > len(fullest.Volumes) {
				fullest = c
			}
		}
		out.Warnings = (&standby.Site{Config: *fullest}).Warnings()
	default:
		out.Buckets = append(out.Buckets, state.Standby.URL)
	}
	out.Warnings = append([]string{}, out.Warnings...)
	return out, nil
}

// PublishSite implements api.StandbyService.
func (a *Service) PublishSite(ctx context.Context, r api.PublishSite) (none api.Standby, _ error) {
	was, end, err := a.beginRoleChange()
	if err != nil {
		return none, err
	}
	defer end()
	switch was.Role {
	case catalog.Following:
		return none, rules.Conflict(`this site is a standby: run "isergate standby promote", or "isergate standby stop" first`)
	case catalog.HandingOver, catalog.Promoting:
		return none, errUnfinished(was)
	}
	next := catalog.Standby{Role: catalog.Publishing, Term: was.Term, Claim: was.Claim}
	if next.Claim == uuid.Nil {
		next.Term, next.Claim = 1, uuid.New()
	}
	source := standbySource{a}
	for _, d := range source.Destinations() {
		var term uint64
		var by uuid.UUID
		b, err := source.Open(ctx, d)
		if err == nil {
			term, by, err = standby.NewestClaim(ctx, b)
		}
		switch {
		case err != nil && d.Mirror == "":
			return none, errBucket(err)
		case err != nil || term < next.Term || by == next.Claim: // a mirror is checked when it answers
		case !r.Force:
			return none, rules.Conflict(`another site publishes in %s, or was promoted there: become its standby with "isergate standby follow"; if that site is gone, replace it with --force`, d.URL)
		default:
			next.Term = term + 1
		}
	}
	if err := a.changeRole(was, next, nil); err != nil {
		return none, err
	}
	if was.Role == "" {
		a.opt.Events.Emit("info", "standby_publishing", uuid.Nil, "the site publishes its configuration and progress for a standby")
	}
	warnings := publishWarnings(a.publisher.Publish(ctx))
	out, err := a.Standby(ctx)
	out.Warnings = append(out.Warnings, warnings...)
	return out, err
}

// publishWarnings returns a warning for each bucket that has failed.
func publishWarnings(failed map[string]error) (warnings []string) {
	for _, url := range slices.Sorted(maps.Keys(failed)) {
		warnings = append(warnings, "nothing is published in "+url+" yet, and the gateway keeps trying: "+failed[url].Error())
	}
	return warnings
}

// RedirectStandby tells a standby that the volumes have left the bucket that it follows. Promoted
// there, it would serve outdated data and fence nothing. It returns a warning for the operator.
func (a *Service) RedirectStandby(ctx context.Context, from, to string) []string {
	state := a.opt.Catalog.State()
	site := state.Standby
	if site.Claim == uuid.Nil || slices.ContainsFunc(standbySource{a}.Destinations(), func(d standby.Destination) bool { return d.URL == from }) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, redirectWait)
	defer cancel()
	b, err := a.opt.Buckets.Open(ctx, from)
	if err == nil {
		err = standby.MarkMoved(ctx, b, a.opt.Keys, site, to, a.publisher.Config(&state, standby.Destination{URL: to, Home: to}).Volumes)
	}
	if err != nil {
		a.opt.Logger.Warn("cannot record the move in the old bucket", "bucket", from, "err", err)
	}
	if site.Role != catalog.Publishing {
		return nil
	}
	text := "a standby that follows " + api.ReadableURLs(from) + ` is no longer kept current: run "isergate standby follow" there with the new URL`
	if err != nil {
		text += ". The old bucket could not be marked as outdated, so that standby would not refuse a promotion"
	}
	return []string{text}
}

// AbandonStandby tells a standby that the mirror which it follows has been removed.
func (a *Service) AbandonStandby(ctx context.Context, removed *catalog.Mirror) {
	site := a.opt.Catalog.State().Standby
	if site.Claim == uuid.Nil || site.Role != catalog.Publishing && site.Role != "" ||
		slices.ContainsFunc(standbySource{a}.Destinations(), func(d standby.Destination) bool { return d.URL == removed.URL }) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, redirectWait)
	defer cancel()
	b, err := a.opt.Buckets.OpenMirror(ctx, removed, false)
	if err == nil {
		defer b.Close()
		err = standby.MarkRemoved(ctx, b, a.opt.Keys, site)
	}
	if err != nil && !errors.Is(err, standby.ErrTakenOver) {
		a.opt.Logger.Warn("cannot mark a former mirror as outdated; a standby that follows it only sees the reports stop",
			"mirror", removed.Name, "err", mirrors.Redact(removed, err.Error()))
	}
}

// StopStandby implements api.StandbyService. A site keeps its claim, so that it can publish again.
func (a *Service) StopStandby(context.Context) error {
	was, end, err := a.beginRoleChange()
	if err != nil {
		return err
	}
	defer end()
	if was.Role == catalog.HandingOver {
		return errUnfinished(was) // only the bucket has the targets
	} else if was.Role == "" {
		return nil
	}
	next := was
	if next.Role, next.Rebuild = "", uuid.Nil; was.Role == catalog.Publishing {
		next.URL = ""
	}
	if err := a.changeRole(was, next, nil); err != nil {
		return err
	}
	a.opt.Events.Emit("info", "standby_stopped", uuid.Nil, "the site no longer publishes for a standby, or follows another site")
	return nil
}

// standbySource implements standby.Source.
type standbySource struct{ a *Service }

func (s standbySource) State() catalog.State { return s.a.opt.Catalog.State() }
func (s standbySource) Refresh() error       { return s.a.opt.Volumes.Refresh() }
func (s standbySource) Ready() error         { return s.a.opt.Fleet.Ready() }
func (s standbySource) Coordinator() bool    { return s.a.opt.Health.Coordinator() }

func (s standbySource) Export(state *catalog.State) (api.Export, map[string]*catalog.CHAP) {
	return siteconfig.Export(state)
}

func (s standbySource) LostWrites(id uuid.UUID) *api.LostWrites { return s.a.opt.Ledger.LostWrites(id) }

func (s standbySource) Served(id uuid.UUID) *cache.Volume {
	if v := s.a.opt.Volumes.Get(id); v != nil && v.Copy.Assigned() {
		return v.Engine()
	}
	return nil
}

// Destinations leaves out the bucket of new volumes unless it is the only one.
func (s standbySource) Destinations() (all []standby.Destination) {
	var homes, ofLeftovers []string
	volumes := s.State().Volumes
	for i := range volumes {
		v, list := &volumes[i], &homes
		if rules.IsLeftover(v) { // it must not keep a bucket in use that the other volumes have left
			list = &ofLeftovers
		}
		if !slices.Contains(*list, v.Bucket) {
			*list = append(*list, v.Bucket)
		}
	}
	if len(homes) == 0 {
		homes = ofLeftovers
	}
	if len(homes) == 0 {
		homes = append(homes, s.a.opt.Buckets.Home())
	}
	for _, home := range homes {
		all = append(all, standby.Destination{URL: home, Home: home})
	}
	for _, m := range s.State().Mirrors {
		if !m.Switched && slices.Contains(homes, m.Source) {
			// Some volumes may live there already, as during a switch. One record must list both kinds.
			all = slices.DeleteFunc(all, func(d standby.Destination) bool { return d.URL == m.URL })
			all = append(all, standby.Destination{URL: m.URL, Home: m.Source, Mirror: m.Name})
		}
	}
	return all
}

// Open fails while the key command does: records without secrets would replace the complete ones.
func (s standbySource) Open(ctx context.Context, d standby.Destination) (objectstore.Bucket, error) {
	if s.a.opt.Current().Encryption.KeyCommand != "" && s.a.opt.Keys.Current() == "" {
		return nil, errors.New("the master key is not loaded: check encryption.key_command")
	}
	if d.Mirror == "" {
		return s.a.opt.Buckets.Open(ctx, d.URL)
	}
	m, err := s.a.runningMirror(d.URL)
	if err != nil {
		return nil, err
	}
	return m.To, nil
}

func (s standbySource) Mirrored(d standby.Destination, id uuid.UUID) (uint64, time.Duration, bool) {
	m := s.a.opt.Mirrors.Find(d.Mirror)
	if m == nil {
		return 0, 0, false
	}
	status := m.Status(id)
	return status.LSN, status.Lag, status.State == mirror.Diverged
}

func (a *Service) runningMirror(url string) (*mirror.Mirror, error) {
	a.opt.Mirrors.Apply()
	for _, m := range a.opt.Mirrors.Set.All() {
		if m.To.URL() == url {
			return m, nil
		}
	}
	return nil, rules.Conflict("%s is no longer a mirror of this site", url)
}

// waitMirrored returns when the bucket at url holds all that a volume has uploaded to its own.
func (a *Service) waitMirrored(ctx context.Context, v *volume.Volume, url string) error {
	if v.Entry().Bucket == url {
		return nil
	}
	m, err := a.runningMirror(url)
	if err != nil {
		return err
	}
	if err := m.Wait(ctx, v.ID); err != nil {
		return api.Errorf(api.CodeUnavailable, "mirror %s: %s", m.Name, a.opt.Mirrors.Explain(m, err))
	}
	return nil
}

// TakenOver fences idle volumes, which would otherwise go on serving stale data.
func (s standbySource) TakenOver(ctx context.Context, d standby.Destination) {
	unfenced := slices.DeleteFunc(s.a.opt.Volumes.All(), func(v *volume.Volume) bool {
		return v.Entry().Bucket != d.URL || v.Status().State == cache.StateFenced
	})
	_ = s.a.opt.VolumeVerbs.CheckOwners(ctx, unfenced...) // each volume reports that it is fenced
}

// Superseded reports whether another site is known to have been promoted in place of this one.
func (a *Service) Superseded() bool { return a.publisher.Health().TakenOverIn != "" }
