package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/internal/sitesetup"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	recheckEvery = time.Hour // between two reads of an unchanged record
	markAttempts = 3         // in a bucket that the site has left, and that may be lost
)

// RecorderOptions add what a record has beyond the published configuration.
type RecorderOptions struct {
	Identity func() Identity
	Setup    func() (sitesetup.Setup, error)
	Event    func(severity, kind string, volume uuid.UUID, text string)
}

// Recorder keeps the site's Record current in each bucket that holds its volumes. It acts on the
// coordinator of an active site at format level 6, and makes requests only after a change and once an hour.
type Recorder struct {
	opt RecorderOptions
	p   *Publisher

	verified sync.Map // a *verification by URL

	reported string // the text of site_record_failing while it is open; only report uses it

	mu     sync.Mutex // guards copies
	copies map[Destination]*recordCopy
}

// recordCopy is the state of the record in one bucket.
type recordCopy struct {
	Destination
	turn      chan struct{} // a lock; guards the next block
	stored    *Record       // without its time; nil if unknown
	key       volumelog.SiteKey
	masterKey string
	revision  uint64    // of the catalogue, when it was last compared
	compared  time.Time // then; zero after a failure
	listed    time.Time

	task jobs.Task
}

// NewRecorder returns a recorder that does nothing until Schedule or Store.
func (p *Publisher) NewRecorder(o RecorderOptions) *Recorder {
	return &Recorder{opt: o, p: p, copies: map[Destination]*recordCopy{}}
}

// Schedule records changes for the rest of the term. Each bucket has a job, so a slow one delays no other.
func (r *Recorder) Schedule(term *jobs.Term) {
	jobs.Each(term, interval, func() []*recordCopy {
		current, left := r.current(r.p.source.Coordinator())
		for _, c := range left {
			attempts := 0
			depart(term, c.URL, func(ctx context.Context) error {
				err := r.leave(ctx, c)
				if attempts++; attempts == markAttempts {
					return nil
				}
				return err
			})
		}
		r.report(current)
		return current
	}, func(c *recordCopy) *jobs.Term {
		t := term.For(jobs.Subject{Bucket: c.URL})
		t.Add(&c.task, jobs.Job{Name: "site-record", Period: interval, Retry: interval, MaxRetry: heartbeat, Run: func(ctx context.Context) error {
			return r.round(meter.WithJob(ctx, meter.SiteRecord), c, false)
		}})
		return t
	})
}

// records reports whether a site keeps a record. One that hands over or follows leaves its last one.
func records(s *catalog.State) bool {
	return (s.Standby.Role == "" || s.Standby.Role == catalog.Publishing) && s.RequireLevel6("a site record") == nil
}

// current returns the copies that this node keeps, and those in the buckets that the site has left.
func (r *Recorder) current(responsible bool) (current, left []*recordCopy) {
	var wanted []Destination
	state := r.p.source.State()
	active := responsible && r.p.source.Ready() == nil && records(&state)
	if active {
		wanted = r.p.source.Destinations()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for d, c := range r.copies {
		if slices.Contains(wanted, d) {
			continue
		}
		delete(r.copies, d)
		if active && d.Mirror == "" && !slices.ContainsFunc(wanted, func(x Destination) bool { return x.URL == d.URL }) {
			left = append(left, c)
		}
	}
	for _, d := range wanted {
		if r.copies[d] == nil {
			r.copies[d] = &recordCopy{Destination: d, turn: make(chan struct{}, 1)}
		}
		current = append(current, r.copies[d])
	}
	return current, left
}

// report keeps site_record_failing open while any bucket refuses the record.
func (r *Recorder) report(current []*recordCopy) {
	for _, c := range current {
		job := c.task.Status()
		older := errors.Is(job.Err, errOlder)
		if !job.Lasting && !older {
			continue
		}
		text := fmt.Sprintf("cannot store the site's record in %s: %s", api.ReadableURLs(c.URL), explain(c.URL, job.Err))
		namesNextVolume := older && text != r.reported
		if r.reported == "" || namesNextVolume {
			r.opt.Event("warning", "site_record_failing", uuid.Nil, text)
			r.reported = text
		}
		return
	}
	if r.reported != "" {
		r.opt.Event("info", "site_record_stored", uuid.Nil, "the site's record is no longer refused")
	}
	r.reported = ""
}

// refusal is a failure in a bucket that has just been listed.
type refusal struct{ error }

func (r refusal) Unwrap() error { return r.error }

// IsRefusal reports whether a job's error has a problem of its own, which no outage excuses.
func IsRefusal(err error) bool { return errors.As(err, new(refusal)) }

// explain leaves out the store's own words, which may quote a mirror's access key.
func explain(url string, err error) string {
	if errors.Is(err, errSetup) || errors.Is(err, errOlder) || errors.Is(err, errUncompared) || errors.Is(err, volumelog.ErrKeyMissing) {
		return err.Error()
	}
	location, _ := objectstore.ParseURL(url) // it has been opened
	return location.Explain(err)
}

// copyAt returns the state of the record in a bucket, or nil if the site keeps none there. Only the
// coordinator remembers it.
func (r *Recorder) copyAt(url string) *recordCopy {
	all := r.p.source.Destinations()
	i := slices.IndexFunc(all, func(d Destination) bool { return d.URL == url })
	if i < 0 || !records(new(r.p.source.State())) {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return cmp.Or(r.copies[all[i]], &recordCopy{Destination: all[i], turn: make(chan struct{}, 1)})
}

// storeNow writes the record even if it has not changed.
func (r *Recorder) storeNow(ctx context.Context, c *recordCopy) (err error) {
	for range 3 {
		if err = r.round(ctx, c, true); !errors.Is(err, volumelog.ErrSiteKeyTaken) { // by another node
			break
		}
	}
	return c.task.Record(err)
}

// StoreAll writes the record to each bucket and mirror now, on any node.
func (r *Recorder) StoreAll(ctx context.Context) error {
	for _, d := range r.p.source.Destinations() {
		if c := r.copyAt(d.URL); c != nil {
			if err := r.storeNow(ctx, c); err != nil && !errors.Is(err, errSetup) {
				return fmt.Errorf("cannot store the site's record in %s: %s", api.ReadableURLs(d.URL), explain(d.URL, err))
			}
		}
	}
	return nil
}

// Store writes the record to the bucket at url now, on any node, and then deletes that of a site which
// this one has taken over.
func (r *Recorder) Store(ctx context.Context, url string, former uuid.UUID) error {
	c := r.copyAt(url)
	if c == nil || len(r.p.Config(new(r.p.source.State()), c.Destination).Volumes) == 0 {
		return nil
	}
	if err := r.storeNow(ctx, c); err != nil || former == r.opt.Identity().Site {
		return err
	}
	b, err := r.p.source.Open(ctx, c.Destination)
	if err != nil {
		return err
	}
	l, err := list(ctx, b)
	return cmp.Or(err, l.remove(ctx, b, recordName(former)))
}

func (l listing) remove(ctx context.Context, b objectstore.Bucket, name string) error {
	var keys []string
	for _, k := range l {
		if k.Name == name && len(keys) < 1000 {
			keys = append(keys, k.String())
		}
	}
	if len(keys) == 0 {
		return nil
	}
	return b.Delete(ctx, keys...)
}

var errSetup = errors.New("cannot read the site's shared files")

// build returns the record of a catalogue, without its time, or nil if the bucket has none of its volumes.
func (r *Recorder) build(state *catalog.State, d Destination) (*Record, error) {
	record := &Record{Config: *r.p.Config(state, d), Identity: r.opt.Identity()}
	if len(record.Volumes) == 0 {
		return nil, nil
	}
	if state.Standby.Role == catalog.Publishing {
		record.Publishes = state.Standby.Term
	}
	if r.p.keys.Current() == "" {
		return record, nil
	}
	setup, err := r.opt.Setup()
	if err != nil { // the rest is still worth storing
		return record, fmt.Errorf("%w: %w", errSetup, err)
	}
	record.Setup = &setup
	return record, nil
}

func (r *Recorder) round(ctx context.Context, c *recordCopy, now bool) error {
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	release, err := take(ctx, c.turn)
	if err != nil {
		return err
	}
	defer release()
	state, masterKey := r.p.source.State(), r.p.keys.Current()
	unchanged := state.Revision == c.revision && masterKey == c.masterKey && time.Since(c.compared) < heartbeat
	if !now && unchanged {
		return nil
	}
	if now {
		c.key, c.listed = volumelog.SiteKey{}, time.Time{}
	}
	err = r.update(ctx, c, &state, masterKey)
	if c.revision, c.compared = state.Revision, (time.Time{}); err == nil {
		c.compared, c.masterKey = time.Now(), masterKey
	} else if objectstore.Classify(err) == objectstore.ClassFull {
		return jobs.Wait(err)
	}
	return err
}

// update reads the catalogue again after the listing, as writeConfig does. It deletes only a record
// that this process has stored: a node that has left its cluster has the same site ID, and no volumes.
func (r *Recorder) update(ctx context.Context, c *recordCopy, state *catalog.State, masterKey string) error {
	record, incomplete := r.build(state, c.Destination)
	same := reflect.DeepEqual(record, c.stored) && (record == nil || masterKey == c.masterKey)
	if same && (record == nil || time.Since(c.listed) < recheckEvery) {
		return incomplete
	}
	b, err := r.p.source.Open(ctx, c.Destination)
	if err != nil {
		return jobs.Wait(err)
	}
	l, err := list(ctx, b)
	if err != nil {
		return err
	}
	name := recordName(r.opt.Identity().Site)
	if same && c.key.Term != 0 && l.newest(name) == c.key {
		switch err := c.key.Read(ctx, b, new(Record), r.p.keys); {
		case err == nil:
			c.listed = time.Now()
			return incomplete
		case errors.Is(err, objectstore.ErrTransient), ctx.Err() != nil:
			return jobs.Wait(err)
		case !errors.Is(err, objectstore.ErrNotFound):
			r.reportDamage(c.Destination)
		}
	}
	if err := r.p.age.admit(ctx, r.p.source, c.Destination); err != nil {
		return refusal{err}
	}
	if err := r.p.source.Refresh(); err != nil {
		return jobs.Wait(err)
	}
	if *state = r.p.source.State(); !records(state) || !slices.Contains(r.p.source.Destinations(), c.Destination) {
		return jobs.Wait(errRoleChanged)
	}
	if record, incomplete = r.build(state, c.Destination); record == nil {
		err = l.remove(ctx, b, name)
	} else {
		dated := *record
		dated.Time = time.Now().UTC()
		if err := r.keepServerFiles(ctx, b, l.newest(name), &dated); err != nil {
			return err
		}
		c.key, err = l.replace(ctx, b, name, recordTerm, dated, r.p.keys)
	}
	if err != nil {
		c.listed = time.Time{} // the request may have taken effect
		return refusal{err}
	}
	c.stored, c.masterKey, c.listed = record, masterKey, time.Now()
	return incomplete
}

// keepServerFiles completes a witness's record from the one that it replaces, if that is intact.
func (r *Recorder) keepServerFiles(ctx context.Context, b objectstore.Bucket, previous volumelog.SiteKey, next *Record) error {
	if next.Setup == nil || !next.Setup.FromWitness || previous.Term == 0 {
		return nil
	}
	var stored Record
	switch err := previous.Read(ctx, b, &stored, r.p.keys); {
	case errors.Is(err, objectstore.ErrNotFound): // replaced since the listing
		return volumelog.ErrSiteKeyTaken
	case errors.Is(err, objectstore.ErrTransient):
		return err
	case err == nil && stored.Setup != nil:
		next.Setup = new(next.Setup.WithServerFiles(*stored.Setup))
	}
	return ctx.Err()
}

// leave marks the record in a bucket whose volumes have moved, or deletes it if they were deleted.
func (r *Recorder) leave(ctx context.Context, c *recordCopy) error {
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	release, err := take(ctx, c.turn)
	if err != nil {
		return err
	}
	defer release()
	if c.stored == nil {
		return nil
	}
	state, movedTo := r.p.source.State(), ""
	for _, v := range c.stored.Volumes {
		if entry := state.VolumeByID(v.ID); entry != nil && entry.Bucket != c.URL {
			movedTo = entry.Bucket
		}
	}
	b, err := r.p.source.Open(ctx, c.Destination)
	if err != nil {
		return err
	}
	l, err := list(ctx, b)
	name := recordName(c.stored.Site)
	returned := slices.ContainsFunc(r.p.source.Destinations(), func(d Destination) bool { return d.URL == c.URL })
	switch {
	case err != nil || returned || l.newest(name).Term == 0:
		return err
	case movedTo == "":
		return l.remove(ctx, b, name)
	}
	marked := *c.stored
	marked.MovedTo, marked.Time = movedTo, time.Now().UTC()
	if err := r.keepServerFiles(ctx, b, l.newest(name), &marked); err != nil {
		return err
	}
	_, err = l.replace(ctx, b, name, recordTerm, marked, r.p.keys)
	return err
}
