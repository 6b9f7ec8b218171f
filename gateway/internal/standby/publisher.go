package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Destination is a bucket that holds the volumes whose home is Home: that bucket, or a mirror of it.
type Destination struct {
	URL, Home string
	Mirror    string // its name
}

// holds reports whether the bucket has a volume: as its home, or as a mirror.
func (d Destination) holds(v *catalog.Volume) bool { return v.Bucket == d.Home || v.Bucket == d.URL }

// Source is the active site, as one of its nodes sees it.
type Source interface {
	State() catalog.State
	// Refresh returns when State shows every change that was committed before the call.
	Refresh() error
	// Ready fails until the node has had a quorum. Until then State may be arbitrarily old.
	Ready() error
	// Coordinator reports whether this node is to publish the configuration. Two may for a while.
	Coordinator() bool
	// Export returns the configuration in a catalogue, with its secrets.
	Export(*catalog.State) (api.Export, map[string]*catalog.CHAP)
	// Served returns the volume if this node serves it.
	Served(uuid.UUID) *cache.Volume
	// LostWrites returns the losses of a volume that nobody has acknowledged, or nil.
	LostWrites(uuid.UUID) *api.LostWrites

	Destinations() []Destination
	Open(context.Context, Destination) (objectstore.Bucket, error)
	// Mirrored returns the LSN that a mirror holds of a served volume, and the age of what it lacks.
	Mirrored(Destination, uuid.UUID) (lsn uint64, lag time.Duration, diverged bool)
	// Age compares a volume with its own bucket or, until that has accepted it, with the destination.
	Age(context.Context, Destination, uuid.UUID) Age
	// TakenOver is called after each round that finds another site promoted.
	TakenOver(context.Context, Destination)
}

// Publisher writes one node's site records while the site's role is catalog.Publishing.
type Publisher struct {
	DeletionDelay func() time.Duration // to publish; set it before the first call

	source Source
	keys   *volumelog.KeyRing
	hot    hotScanner
	age    ageGuard

	mu      sync.Mutex // guards outlets, and their takenOver
	outlets map[Destination]*outlet
}

// outlet is the state of publishing in one bucket.
type outlet struct {
	Destination
	turn chan struct{} // a lock; guards written
	written

	task      jobs.Task
	takenOver bool
}

// written is what this node has last stored in a bucket.
type written struct {
	site      catalog.Standby
	masterKey string
	claimed   bool
	checked   time.Time // of the last listing
	config    *Config
	configKey volumelog.SiteKey
	feed      map[uuid.UUID]progress
	hot       hotSets
}

// NewPublisher returns a publisher that does nothing until Schedule or Publish.
func NewPublisher(source Source, keys *volumelog.KeyRing) *Publisher {
	return &Publisher{source: source, keys: keys, outlets: map[Destination]*outlet{}}
}

// Schedule publishes changes for the rest of the term. Each bucket has a job, so a slow one delays no other.
func (p *Publisher) Schedule(term *jobs.Term) {
	jobs.Each(term, interval, p.current, func(o *outlet) *jobs.Term {
		t := term.For(jobs.Subject{Bucket: o.URL})
		t.Defer(func() { depart(term, o.URL, func(ctx context.Context) error { return p.leave(ctx, o) }) })
		var began time.Time
		t.Add(&o.task, jobs.Job{
			Name: "standby-publishing", Period: interval,
			Next: func(time.Time) time.Time { return began.Add(interval) }, // StillWriting counts on this rate
			Run: func(ctx context.Context) error {
				began = time.Now()
				return outcome(p.round(meter.WithJob(ctx, meter.Standby), o, false))
			},
		})
		return t
	})
}

// outcome is the result of a round for its job. A site that is taken over has nothing to publish.
func outcome(err error) error {
	if errors.Is(err, ErrTakenOver) {
		return nil
	}
	return err
}

// depart retries work in a bucket that the site has left. Such a bucket may be lost for good, so only
// a denied request can open a problem.
func depart(term *jobs.Term, url string, work func(context.Context) error) {
	term.For(jobs.Subject{Bucket: url}).Once(jobs.Job{Name: "site-departure", Retry: interval, MaxRetry: heartbeat, Run: func(ctx context.Context) error {
		err := outcome(work(meter.WithJob(ctx, meter.Standby)))
		if errors.Is(err, objectstore.ErrDenied) {
			return err
		}
		return jobs.Wait(err)
	}})
}

// leave stores a last configuration in a bucket whose volumes are all gone, while the site has volumes
// elsewhere. The previous one would tell a standby that it lacks nothing. A move leaves its own mark.
// Until it has succeeded, a standby sees the reports stop.
func (p *Publisher) leave(ctx context.Context, o *outlet) error {
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	release, err := take(ctx, o.turn)
	if err != nil {
		return err
	}
	defer release()
	emptied := func(c *Config, state *catalog.State) bool {
		inUse := slices.ContainsFunc(p.source.Destinations(), func(d Destination) bool { return d.URL == o.URL })
		return !inUse && state.Standby == o.site && len(state.Volumes) > 0 && c != nil && c.MovedTo == "" && !c.Removed &&
			!slices.ContainsFunc(c.Volumes, func(v Volume) bool { return state.VolumeByID(v.ID) != nil })
	}
	if state := p.source.State(); !emptied(o.config, &state) {
		return nil
	}
	b, err := p.source.Open(ctx, o.Destination)
	if err != nil {
		return err
	}
	var stale error
	err = mark(ctx, b, p.keys, o.site, func(c *Config) {
		stale = p.source.Refresh() // SB5
		if state := p.source.State(); stale == nil && emptied(c, &state) {
			*c = *p.Config(&state, o.Destination)
		}
	})
	return cmp.Or(err, stale)
}

// current returns the outlets that the catalogue asks for, and forgets the others.
func (p *Publisher) current() (outlets []*outlet) {
	var wanted []Destination
	if p.source.Ready() == nil && p.source.State().Standby.Role == catalog.Publishing {
		wanted = p.source.Destinations()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.outlets, func(d Destination, _ *outlet) bool { return !slices.Contains(wanted, d) })
	for _, d := range wanted {
		if p.outlets[d] == nil {
			p.outlets[d] = &outlet{Destination: d, turn: make(chan struct{}, 1)}
		}
		outlets = append(outlets, p.outlets[d])
	}
	return outlets
}

// Publish stores the working sets that have changed, and then calls PublishRecords.
func (p *Publisher) Publish(ctx context.Context) map[string]error {
	if len(p.current()) > 0 {
		p.saveWorkingSets(ctx)
	}
	return p.PublishRecords(ctx)
}

// PublishRecords writes all records now, the configuration too, and returns the failures by bucket URL.
func (p *Publisher) PublishRecords(ctx context.Context) map[string]error {
	outlets := p.current()
	errs := make([]error, len(outlets))
	p.hot.expire()
	fleet.ForAll(outlets, len(outlets), func(i int, o *outlet) {
		errs[i] = p.round(ctx, o, true)
		_ = o.task.Record(outcome(errs[i]))
	})
	failed := map[string]error{}
	for i, err := range errs {
		if err != nil {
			failed[outlets[i].URL] = err
		}
	}
	return failed
}

// saveWorkingSets lets the next feed name current lists. They are only hints, so it does not wait long.
func (p *Publisher) saveWorkingSets(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, requestWait/2)
	defer cancel()
	fleet.ForAll(p.source.State().Volumes, 8, func(_ int, entry catalog.Volume) {
		if v := p.source.Served(entry.ID); v != nil && ctx.Err() == nil {
			_ = v.SaveWorkingSet(ctx) // its owner retries
		}
	})
}

func (p *Publisher) round(ctx context.Context, o *outlet, all bool) error {
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	release, err := take(ctx, o.turn)
	if err != nil {
		return err
	}
	defer release()
	state := p.source.State()
	if o.site != state.Standby || o.masterKey != p.keys.Current() || all {
		o.written = written{site: state.Standby, masterKey: p.keys.Current()}
	} else if o.takenOver && time.Since(o.checked) < heartbeat {
		return ErrTakenOver
	}
	err = p.write(ctx, o, &state, all || p.source.Coordinator())
	if errors.Is(err, ErrTakenOver) && !o.takenOver { // a node that is cut off may have missed its own site's promotion
		if stale := p.source.Refresh(); stale != nil || p.source.State().Standby != state.Standby {
			err = cmp.Or(stale, errRoleChanged)
		}
	}
	p.mu.Lock()
	if outcome(err) == nil {
		o.takenOver = err != nil
	}
	p.mu.Unlock()
	if errors.Is(err, ErrTakenOver) {
		p.source.TakenOver(ctx, o.Destination)
	}
	return err
}

var errRoleChanged = errors.New("the site no longer publishes")

// write stores the records that differ from o.written. It makes no request if none does, until a
// heartbeat is due.
func (p *Publisher) write(ctx context.Context, o *outlet, state *catalog.State, withConfig bool) error {
	if state.Standby.Role != catalog.Publishing {
		return errRoleChanged
	}
	report, hot := p.report(state, o.Destination), p.hot.scan(state, p.source)
	var config *Config
	if withConfig {
		config = p.Config(state, o.Destination)
	}
	newConfig := withConfig && !reflect.DeepEqual(config, o.config)
	newFeed := !maps.Equal(report, o.feed) || o.feed == nil || time.Since(o.checked) >= heartbeat
	newHot := !maps.EqualFunc(hot, o.hot, slices.Equal)
	if !newConfig && !newFeed && !newHot {
		return nil
	}
	b, err := p.source.Open(ctx, o.Destination)
	if err != nil {
		return err
	}
	l, err := list(ctx, b)
	if err != nil {
		return err
	}
	o.checked, o.feed = time.Now(), nil
	if !o.claimed || l.newest(claimName).Term != o.site.Term {
		err = l.claim(ctx, b, o.site)
		if o.claimed = err == nil; err != nil {
			return err
		}
	}
	if newConfig || withConfig && l.newest(configName) != o.configKey {
		if err := p.writeConfig(ctx, b, l, o); err != nil {
			return err
		}
	}
	if node := hotPrefix + state.Node.String(); newHot || len(hot) > 0 && l.newest(node).Term != o.site.Term {
		if _, err := l.replace(ctx, b, node, o.site.Term, hot, p.keys); err != nil {
			return err
		}
		o.hot = hot
	}
	if _, err = l.replace(ctx, b, feedPrefix+state.Node.String(), o.site.Term, feed{time.Now().UTC(), report}, p.keys); err == nil {
		o.feed = report
	}
	return err
}

// writeConfig reads the catalogue after the listing. A node with an outdated catalogue therefore
// cannot put a revision above a newer one, however late its request arrives.
func (p *Publisher) writeConfig(ctx context.Context, b objectstore.Bucket, l listing, o *outlet) (err error) {
	if err := p.age.admit(ctx, p.source, o.Destination); err != nil {
		return err
	}
	if err := p.source.Refresh(); err != nil {
		return err
	}
	state := p.source.State()
	if state.Standby != o.site || !slices.Contains(p.source.Destinations(), o.Destination) {
		return errRoleChanged
	}
	config := p.Config(&state, o.Destination)
	if o.configKey, err = l.replace(ctx, b, configName, o.site.Term, config, p.keys); err == nil {
		o.config = config
	}
	return err
}

// Config returns what is published of a catalogue in a bucket.
func (p *Publisher) Config(state *catalog.State, d Destination) *Config {
	c := &Config{Mirrors: MirrorsOf(state.Mirrors, d.Home), Whole: state.RequireLevel5("a whole site") == nil, TakenBy: takersOf(state)}
	if p.DeletionDelay != nil {
		c.DeletionDelay = p.DeletionDelay()
	}
	if c.Export, c.Secrets = p.source.Export(state); p.keys.Current() == "" {
		c.Secrets = nil
	}
	c.Export.Volumes = slices.DeleteFunc(c.Export.Volumes, func(v api.ExportedVolume) bool { return v.Trash != nil })
	if d.Mirror != "" {
		c.MirrorOf = d.Home
	}
	for i := range state.Volumes {
		if v := &state.Volumes[i]; d.holds(v) && v.Deleting == nil && !v.InFirstImport() {
			c.Volumes = append(c.Volumes, Volume{
				ID: v.ID, Name: v.Name, Created: v.Created, Limits: v.Limits, Trash: v.Trash, Lowered: v.Lowered, Protected: c.Whole && v.Protected,
			})
		}
	}
	if c.Whole { // append makes an empty list nil, so that equal configurations compare equal
		c.LUNHistories, c.Tokens = append(c.LUNHistories, state.LUNHistories...), len(state.Tokens)
		for i, v := range c.Volumes {
			c.Volumes[i].LostWrites = p.source.LostWrites(v.ID)
		}
	}
	if c.Whole && p.keys.Current() != "" {
		c.Private = &Private{Tokens: append([]catalog.Token(nil), state.Tokens...)}
		for i := range c.Private.Tokens { // or each use would publish the configuration again
			c.Private.Tokens[i].LastUsed = time.Time{}
		}
		for _, m := range state.Mirrors {
			if !m.Switched && m.Source == d.Home && m.URL != d.URL {
				c.Private.Mirrors = append(c.Private.Mirrors, m)
			}
		}
	}
	return c
}

// MirrorsOf returns the names of the mirrors that copy a bucket.
func MirrorsOf(all []catalog.Mirror, url string) (names []string) {
	for _, m := range all {
		if !m.Switched && m.Source == url {
			names = append(names, m.Name)
		}
	}
	return names
}

func (p *Publisher) report(state *catalog.State, d Destination) map[uuid.UUID]progress {
	report := map[uuid.UUID]progress{}
	for i := range state.Volumes {
		entry := &state.Volumes[i]
		v := p.source.Served(entry.ID)
		if v == nil || !d.holds(entry) {
			continue
		}
		s := v.Status()
		x := progress{Epoch: s.Epoch, Generation: s.Generation, Stored: uint64(s.Watermarks.Object.LSN), DirtyBytes: s.DirtyBytes}
		x.WorkingSet = v.WorkingSetRevision()
		if s.DirtyBytes > 0 && !s.OldestDirty.IsZero() {
			x.Lag = time.Since(s.OldestDirty)
		}
		if entry.Bucket != d.URL {
			lsn, lag, diverged := p.source.Mirrored(d, entry.ID)
			if diverged {
				x.Trouble = troubleDiverged
			} else if lsn == 0 && x.Stored > 0 {
				x.Trouble = "the active site has not finished copying or comparing the volume in the mirror"
			}
			x.Stored, x.Lag = lsn, max(x.Lag, lag)
		}
		report[entry.ID] = x
	}
	return report
}

// Health does no I/O.
func (p *Publisher) Health() (h api.StandbyHealth) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range slices.SortedFunc(maps.Values(p.outlets), func(x, y *outlet) int { return cmp.Compare(x.URL, y.URL) }) {
		if o.takenOver {
			if h.TakenOverIn == "" || o.Mirror == "" { // the promoted site also claims the mirrors that it has inherited
				h.TakenOverIn = o.URL
			}
		} else if job := o.task.Status(); failsLong(job) {
			h.Behind, h.BehindSince = fmt.Sprintf("cannot publish in %s: %v", api.ReadableURLs(o.URL), job.Err), new(job.Since.UTC())
		}
	}
	return h
}

// failsLong reports whether a job has failed for behindAfter. An outage is no excuse: it leaves the
// standby behind too.
func failsLong(job jobs.Status) bool { return job.Err != nil && time.Since(job.Since) >= behindAfter }
