// Package buckets attaches the buckets of a node and tracks their health.
package buckets

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/reserve"
)

// Set attaches each bucket once and shares it among the volumes.
type Set struct {
	config config.Bucket
	Main   string // canonical URL of the configured bucket; see Home
	// Tap, if set before the first Open, wraps the buckets that Open returns.
	Tap func(objectstore.Bucket) objectstore.Bucket
	// Meter counts the requests to every bucket that the set opens. It may be replaced before the first Open.
	Meter *meter.Meter
	// Keys, if set before the first Open, provides the site's S3 key.
	Keys objectstore.KeySource
	// Clock, if set before the first Open, learns the dates of the stores.
	Clock   objectstore.Clock
	metrics *objectstore.Metrics
	catalog func() catalog.Store // the one in force
	events  *events.Log
	log     *slog.Logger
	openURL func(context.Context, string, objectstore.Options) (objectstore.Bucket, error)

	dataDirs    []string // spellings of the data directory
	created     time.Time
	idleChecked time.Time // only ProbeIdle uses it

	lockStates lockStates

	outages sync.Mutex // guards the outage of every attachment

	mu         sync.Mutex             // guards the rest
	conditions map[string]*conditions // of mirrors too
	attached   map[string]*attachment
	failed     map[string]*trouble // why the last attempt to attach failed
}

// attachment is one bucket. Its fields but ready, health and outage may be read once ready is closed.
type attachment struct {
	ready        chan struct{}
	bucket       objectstore.Bucket
	raw          objectstore.Bucket // as opened, with only the meter
	seen         objectstore.Bucket // the same without limit
	limited      objectstore.Bucket // bucket without Tap
	reserve      *reserve.Keeper
	conditional  string // what the store did with conditional writes when it was attached
	singleWriter bool   // it is used without them
	health       bucketHealth
	outage       outage
	retention    retention
	err          error
}

// usable reports whether the bucket has been attached. a may be nil.
func (a *attachment) usable() bool {
	if a == nil {
		return false
	}
	select {
	case <-a.ready:
		return a.seen != nil
	default:
		return false
	}
}

// An examination lasts no longer than examineNew, or examineKnown if the bucket was examined before: one request that hangs is enough.
const (
	examineNew   = 30 * time.Second
	examineKnown = 4 * time.Second
)

// New makes the set; nothing is attached yet.
func New(c config.Bucket, dataDir string, store func() catalog.Store, metrics *objectstore.Metrics, events *events.Log, log *slog.Logger) (*Set, error) {
	location, err := objectstore.ParseURL(c.URL)
	if err != nil {
		return nil, fmt.Errorf("bucket: %w", err)
	}
	return &Set{
		config: c, Main: location.String(), Meter: meter.New(false), metrics: metrics, catalog: store, events: events, log: log, openURL: open,
		dataDirs: spellings(dataDir), created: time.Now(), attached: map[string]*attachment{}, failed: map[string]*trouble{},
		conditions: map[string]*conditions{},
	}, nil
}

// Open returns the bucket of a URL, examined and wrapped. A store that does not keep two writers
// apart needs a declared single writer. Without one, a new store is refused, and one that the site
// has relied on takes no puts. A store that was examined before and does not answer now is taken as
// it was: an outage must not keep the node from serving.
func (b *Set) Open(ctx context.Context, url string) (objectstore.Bucket, error) {
	location, err := objectstore.ParseURL(url)
	if err != nil {
		return nil, err
	}
	key := location.String()
	b.mu.Lock()
	a, found := b.attached[key]
	if !found {
		a = &attachment{ready: make(chan struct{})}
		b.attached[key] = a
	}
	b.mu.Unlock()
	if !found {
		if err := b.attach(ctx, key, a); err != nil { // the next caller tries again
			a.err = fmt.Errorf("bucket %s cannot be used: %w", key, err)
			b.mu.Lock()
			delete(b.attached, key)
			if ctx.Err() == nil {
				since := time.Now()
				if before := b.failed[key]; before != nil {
					since = before.since
				}
				b.failed[key] = &trouble{err: err, since: since, last: time.Now()}
			}
			b.mu.Unlock()
		}
		close(a.ready)
	}
	select {
	case <-a.ready:
		return a.bucket, a.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// attach opens and examines a bucket, decides whether it will do, and wraps it.
func (b *Set) attach(ctx context.Context, url string, a *attachment) error {
	options := b.optionsFor(url)
	raw, err := b.openKnown(ctx, url, options)
	if err != nil {
		return Advised(err)
	}
	conditional, err := b.examine(ctx, url, raw, objectstore.WithRetry(watched{raw, &a.health}, objectstore.StandardRetries()))
	if err != nil {
		return errors.Join(err, raw.Close())
	}
	honoured := conditional == objectstore.ConditionalHonoured.String()
	if !honoured {
		a.health.forget(objectstore.OpPut, objectstore.ErrUnsupported) // the probe's conditional put
	}
	if !honoured && !b.SingleWriter(url) && !b.reliedOn(url) {
		_ = raw.Close()
		return fmt.Errorf("%w (its answer to a conditional write: %s): use a store that honours If-None-Match, or set bucket.single_writer: true in the configuration if no other gateway can ever write to it", objectstore.ErrNoConditionalPut, conditional)
	}
	if !honoured && b.SingleWriter(url) {
		_ = raw.Close()
		options.SingleWriter = true
		if raw, err = b.openMetered(ctx, url, options); err != nil {
			return Advised(err)
		}
		a.singleWriter = true
		b.log.Warn("bucket is used without conditional writes, as configured; two gateways would destroy each other's data", "bucket", url)
	}
	a.conditional = conditional
	measured := objectstore.WithMetrics(raw, b.metrics)
	if c := b.conditionsOf(url); c != nil && a.singleWriter {
		c.record(verdict{objectstore.ConditionalIgnored, time.Now()}) // so that it makes no proofs
	} else if c != nil {
		measured = guarded{measured, c, raw}
	}
	a.reserve = reserve.Keep(measured)
	seen := watched{a.reserve, &a.health}
	a.raw, a.seen, a.limited = raw, seen, objectstore.WithLimit(seen, b.config.Requests)
	a.bucket = outlastThrottling(a.limited) // who works on a volume tries again
	if b.Tap != nil {
		a.bucket = b.Tap(a.bucket)
	}
	return nil
}

// reliedOn reports whether the site has volumes in an S3 bucket, or has found it sound before.
func (b *Set) reliedOn(url string) bool {
	state := b.catalog().State()
	known := state.Bucket(url)
	wasSound := known != nil && known.Conditional == objectstore.ConditionalHonoured.String()
	hasVolumes := slices.ContainsFunc(state.Volumes, func(v catalog.Volume) bool { return v.Bucket == url })
	return strings.HasPrefix(url, "s3:") && (wasSound || hasVolumes)
}

// sameBucket compares two valid URLs. Earlier versions dropped path_style=false from a URL without
// an endpoint before they stored it.
func sameBucket(a, b string) bool {
	x, _ := objectstore.ParseURL(a)
	y, _ := objectstore.ParseURL(b)
	x.VirtualHost = y.VirtualHost
	return x == y
}

// openKnown opens a bucket, but makes none in the place of one that holds volumes.
func (b *Set) openKnown(ctx context.Context, url string, options objectstore.Options) (objectstore.Bucket, error) {
	location, err := objectstore.ParseURL(url)
	if err != nil {
		return nil, err
	}
	inUse := slices.ContainsFunc(b.catalog().State().Volumes, func(v catalog.Volume) bool { return v.Bucket == url })
	if location.Scheme != "file" || !inUse || !isMissing(location.Dir) {
		return b.openMetered(ctx, url, options)
	}
	m := &missingDir{dir: location.Dir, open: func(ctx context.Context) (objectstore.Bucket, error) {
		return b.openMetered(ctx, url, options)
	}}
	m.Lazy = Lazy{Location: func() string { return url }, Open: m.find}
	return m, nil
}

// examine finds out what the store does with conditional writes: by asking it, or, if it does
// not answer, from the catalogue.
func (b *Set) examine(ctx context.Context, url string, raw, bucket objectstore.Bucket) (conditional string, err error) {
	state := b.catalog().State()
	known := state.Bucket(url)
	limit := examineNew
	if known != nil {
		// Throttling must not delay a start, because the last result will do.
		ctx, limit = objectstore.CallerRetries(ctx), examineKnown
	}
	probing, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	began := time.Now()
	found, err := objectstore.Probe(probing, bucket)
	if c := b.conditionsOf(url); c != nil && found.ConditionalPut != objectstore.ConditionalUntested {
		c.record(verdict{found.ConditionalPut, began})
	}
	unfit := errors.Is(err, objectstore.ErrCorrupt) || errors.Is(err, objectstore.ErrUnsupported) && !errors.Is(err, objectstore.ErrNoConditionalPut)
	switch {
	case err == nil, errors.Is(err, objectstore.ErrNoConditionalPut) && !unfit:
		conditional = found.ConditionalPut.String()
	case known == nil, ctx.Err() != nil:
		return "", Advised(err)
	case errors.Is(err, objectstore.ErrFull):
		b.log.Warn("object store is full; using the result of its last probe", "bucket", url, "conditional", known.Conditional, "err", err)
		return known.Conditional, nil
	default:
		// Also if what it answered was unfit: then something is in its way now, and what is read is checked each time.
		b.log.Warn("object store unreachable; using the result of its last probe", "bucket", url, "conditional", known.Conditional, "examined", known.Examined, "err", err)
		return known.Conditional, nil
	}
	if known == nil {
		// Without wrappers: a timeout on a slow link is not an outage.
		if err := objectstore.ProbeUpload(ctx, raw); err != nil {
			return "", Advised(err)
		}
	}
	// A loss is recorded only once the operator has accepted it, so that reliedOn still holds.
	unaccepted := found.ConditionalPut != objectstore.ConditionalHonoured && !b.SingleWriter(url)
	if known != nil && (known.Conditional == conditional || unaccepted) {
		return conditional, nil
	}
	_, err = b.catalog().Update(func(s *catalog.State) error {
		entry := s.Bucket(url)
		if entry == nil {
			s.Buckets = append(s.Buckets, catalog.Bucket{URL: url})
			entry = &s.Buckets[len(s.Buckets)-1]
		}
		entry.Conditional, entry.Examined = conditional, time.Now().UTC()
		return nil
	})
	return conditional, err
}

// Advised adds what a person can do about an error of a store that ends what was asked.
func Advised(err error) error {
	if advice := strings.Replace(objectstore.Advice(err), "; the gateway keeps trying", "", 1); advice != "" {
		return fmt.Errorf("%w. %s", err, advice)
	}
	return err
}

// Describe returns what is known of the bucket of new volumes.
func (b *Set) Describe() (conditional string, singleWriter bool) {
	url := b.Home()
	a := b.attachment(url)
	if !a.usable() {
		return "", false
	}
	if c := b.conditionsOf(url); c != nil && !a.singleWriter {
		if v := c.verdict(); v.answer != objectstore.ConditionalUntested {
			return v.answer.String(), c.waived && v.lost()
		}
	}
	return a.conditional, a.singleWriter
}

// trouble says why the bucket of a URL does not answer, and since when; it is nil when it does.
func (b *Set) trouble(url string) *trouble {
	location, err := objectstore.ParseURL(url)
	if err != nil {
		return nil
	}
	b.mu.Lock()
	a, failed := b.attached[location.String()], b.failed[location.String()]
	b.mu.Unlock()
	if a == nil || failed != nil && !a.usable() { // another attempt has not ended
		return failed
	}
	if c := b.conditionsOf(location.String()); c != nil && !c.verdict().lost() {
		a.health.forget(objectstore.OpPut, ErrConditionsLost) // no put may have come since the store recovered
	}
	return a.health.reported()
}

// Ask asks an attached bucket for a little, so that trouble tells whether it answers now even if nothing else was asked of it.
func (b *Set) Ask(ctx context.Context, url string) {
	location, err := objectstore.ParseURL(url)
	if err != nil {
		return
	}
	a := b.attachment(location.String())
	if !a.usable() {
		return
	}
	asking, cancel := context.WithTimeout(ctx, outageProbeTimeout)
	defer cancel()
	_, err = a.seen.List(asking, "", "", 1) // seen notes the outcome
	if err != nil && !objectstore.Throttled(err) && a.health.reported() == nil {
		_, _ = a.seen.List(asking, "", "", 1) // one failure is no outage
	}
}

// all returns what is attached or about to be, by canonical URL.
func (b *Set) all() map[string]*attachment {
	b.mu.Lock()
	defer b.mu.Unlock()
	return maps.Clone(b.attached)
}

// Close closes all of them. It waits for opens in flight, which take the lock if they fail.
func (b *Set) Close() error {
	b.mu.Lock()
	attached := b.attached
	b.attached = map[string]*attachment{}
	b.mu.Unlock()
	var errs []error
	for _, a := range attached {
		<-a.ready
		if a.bucket != nil {
			errs = append(errs, a.bucket.Close())
		}
	}
	return errors.Join(errs...)
}
