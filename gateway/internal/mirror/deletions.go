package mirror

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/internal/siteclock"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// The gateway records each of its deletions in the source, before it makes it:
//
//	mirrors/<mirror>/deletions/<time>-<volume>-<random>
//
// <mirror> derives from the secret, and <time> is in nanoseconds, as 16 hex digits. The object is
// an HMAC-SHA-256 of key and JSON, and then the JSON of a deletion.

const (
	maxRecord       = 4 << 20
	maxUnrecorded   = 1 << 10 // records that wait in memory for a source that refuses them
	sweepBytes      = 8 << 20 // of one volume's records, in one pass
	parallelSweeps  = 4       // volumes
	parallelRecords = 8       // reads of one volume's records
	// minDelay leaves the source time to carry a recorded deletion out.
	minDelay = 5 * time.Second
	listPage = 1000
)

type deletion struct {
	key   string
	Keys  []string          `json:"keys,omitempty"`
	Purge *volumelog.Owners `json:"purge,omitempty"`
}

func sign(secret []byte, key string, text []byte) []byte {
	mac := hmac.New(sha256.New, secret)
	fmt.Fprintf(mac, "%q%s", key, text)
	return mac.Sum(nil)
}

func recordPrefix(secret []byte) string {
	return fmt.Sprintf("mirrors/%x/deletions/", sign(secret, "id", nil)[:8])
}

func (m *Mirror) recordKey(volume uuid.UUID) string {
	return fmt.Sprintf("%s%016x-%s-%.16s", recordPrefix(m.Secret), m.set.opt.Clock.Latest().UnixNano(), volume, rand.Text())
}

// parseRecordName parses the part of a key after the prefix.
func parseRecordName(name string) (at time.Time, volume uuid.UUID, ok bool) {
	const uuidLength = 36
	digits, rest, _ := strings.Cut(name, "-")
	nanos, err := strconv.ParseInt(digits, 16, 64)
	if err == nil {
		volume, err = uuid.Parse(rest[:min(len(rest), uuidLength)])
	}
	return time.Unix(0, nanos), volume, err == nil
}

func (d *deletion) encode(secret []byte) []byte {
	text, _ := json.Marshal(d) // strings and numbers always encode
	return append(sign(secret, d.key, text), text...)
}

func decodeDeletion(secret []byte, key string, body []byte) (*deletion, error) {
	if len(body) < sha256.Size || !hmac.Equal(body[:sha256.Size], sign(secret, key, body[sha256.Size:])) {
		return nil, fmt.Errorf("%w: %s fails authentication", objectstore.ErrCorrupt, key)
	}
	d := &deletion{key: key}
	return d, json.Unmarshal(body[sha256.Size:], d)
}

func (m *Mirror) recordDeletion(ctx context.Context, keys []string) {
	byVolume := map[uuid.UUID][]string{}
	for _, key := range keys {
		if id := volumelog.ParseKey(key).Volume; id != uuid.Nil {
			byVolume[id] = append(byVolume[id], key)
		}
	}
	for id, keys := range byVolume {
		_ = m.record(ctx, &deletion{key: m.recordKey(id), Keys: keys}) // a job retries
	}
}

func (m *Mirror) recordPurge(ctx context.Context, id uuid.UUID) error {
	owners, err := volumelog.LastOwners(asMirror(ctx), m.From, id)
	if err != nil && !errors.Is(err, objectstore.ErrCorrupt) && !errors.Is(err, objectstore.ErrNotFound) {
		return err
	}
	_ = m.record(ctx, &deletion{key: m.recordKey(id), Purge: &owners}) // a job retries
	return nil
}

// record stores d, or keeps it for flushRecords. A lost record only leaves garbage in the mirror.
func (m *Mirror) record(ctx context.Context, d *deletion) error {
	err := m.From.PutIfAbsent(asMirror(ctx), d.key, d.encode(m.Secret))
	if err == nil || errors.Is(err, objectstore.ErrExists) {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.unrecorded) < maxUnrecorded {
		m.unrecorded = append(m.unrecorded, d)
	}
	return err
}

func (m *Mirror) flushRecords(ctx context.Context) error {
	for {
		var d *deletion
		m.mu.Lock()
		if len(m.unrecorded) > 0 {
			d, m.unrecorded = m.unrecorded[0], m.unrecorded[1:]
		}
		m.mu.Unlock()
		if d == nil {
			return nil
		} else if err := m.record(ctx, d); err != nil {
			return err
		}
	}
}

// DropRecords deletes the pending deletions of a mirror that has been removed.
func DropRecords(ctx context.Context, source objectstore.Bucket, secret []byte) error {
	for ctx := asMirror(ctx); ; {
		page, err := source.List(ctx, recordPrefix(secret), "", listPage)
		if err != nil || len(page) == 0 {
			return err
		}
		keys := make([]string, len(page))
		for i, o := range page {
			keys[i] = o.Key
		}
		if err := source.Delete(ctx, keys...); err != nil || len(page) < listPage {
			return err
		}
	}
}

// sweeper carries out the deletions that are due.
type sweeper struct {
	*Mirror
	every time.Duration // between two listings of the records
	// spacing is the least time between two passes over a volume that is in use. A pass lists the volume
	// in both buckets and reads its new maps, which costs more than keeping its garbage for a day.
	spacing   time.Duration
	deleter   *volumelog.Deleter
	postponed map[uuid.UUID]*postponement
	passed    map[uuid.UUID]time.Time // the last successful pass, within the spacing
}

func (m *Mirror) sweepSpacing() time.Duration {
	return min(max(m.DeleteAfter/8, minDelay), 24*time.Hour)
}

func (m *Mirror) sweepEvery() time.Duration {
	return max(min(m.sweepSpacing(), time.Hour), m.set.opt.Poll)
}

func newSweeper(m *Mirror) *sweeper {
	return &sweeper{Mirror: m, every: m.sweepEvery(), spacing: m.sweepSpacing(), deleter: volumelog.NewDeleter(&m.pair), passed: map[uuid.UUID]time.Time{}}
}

// postponement spaces out the attempts for a volume whose records remain. Each pause is as long as the
// newest of them has been due, up to a day.
type postponement struct {
	last         string // the newest record that was due
	since, until time.Time

	failed   error       // of the last attempt
	withheld error       // why the volume's purge was not passed on
	unpinned []uuid.UUID // the ancestors that its copy needs without a pin
}

// errLivesThere withholds the purge of a volume that this site has restored from the mirror.
var errLivesThere = fmt.Errorf("%w: this site keeps the volume there", volumelog.ErrDiverged)

// sweep fails while the last attempt for any volume has failed. A retry attempts only the first of
// those volumes ahead of its time, and the others once that one has succeeded.
func (w *sweeper) sweep(ctx context.Context) error {
	due, err := w.listDue(ctx)
	if err != nil {
		return err
	}
	ids := slices.SortedFunc(maps.Keys(due), func(a, b uuid.UUID) int { return strings.Compare(due[a][0].Key, due[b][0].Key) })
	postponed, spared, now := map[uuid.UUID]*postponement{}, map[uuid.UUID]bool{}, time.Now()
	var retried *postponement
	for _, id := range ids {
		p, last := cmp.Or(w.postponed[id], new(postponement)), due[id][len(due[id])-1].Key
		if p.last != last {
			p.last, p.since, p.until = last, now, time.Time{}
		}
		if p.failed != nil && retried == nil {
			retried, p.until = p, time.Time{}
		}
		// A clone's purge is due before the deletions that the release of its pin has allowed.
		if postponed[id] = p; !now.Before(p.until) && !w.set.opt.LivesIn(id, w.source) {
			if p.unpinned, err = w.pair.Unpinned(ctx, id); err != nil {
				return err
			}
		}
		for _, ancestor := range p.unpinned {
			spared[ancestor] = true
		}
	}
	w.attemptAll(ctx, now, due, postponed, slices.DeleteFunc(slices.Clone(ids), func(id uuid.UUID) bool {
		return now.Before(postponed[id].until) || spared[id]
	}))
	var withheld []string
	for _, id := range ids {
		p := postponed[id]
		if p.withheld != nil && p.withheld != errLivesThere {
			withheld = append(withheld, fmt.Sprintf("volume %s: %v", id, p.withheld))
		}
		if spared[id] {
			p.failed = nil
		} else if p.failed != nil {
			if err = cmp.Or(err, fmt.Errorf("volume %s: %w", id, p.failed)); retried != nil && retried.failed == nil {
				p.until = time.Time{}
			}
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.postponed, w.withheld, w.swept = postponed, withheld, true
	return err
}

// attemptAll carries out the records of some volumes. Those that have left the source go first and in
// order, because a clone's purge releases objects of its parent.
func (w *sweeper) attemptAll(ctx context.Context, now time.Time, due map[uuid.UUID][]objectstore.Info, postponed map[uuid.UUID]*postponement, ids []uuid.UUID) {
	maps.DeleteFunc(w.passed, func(_ uuid.UUID, at time.Time) bool { return now.Sub(at) >= w.spacing })
	var inUse []uuid.UUID
	for _, id := range ids {
		if !w.set.opt.LivesIn(id, w.source) {
			w.attempt(ctx, id, due[id], postponed[id])
		} else if w.passed[id].IsZero() {
			inUse = append(inUse, id)
		}
	}
	var passes errgroup.Group
	passes.SetLimit(parallelSweeps)
	succeeded := make([]bool, len(inUse))
	for i, id := range inUse {
		passes.Go(func() error {
			succeeded[i] = w.attempt(ctx, id, due[id], postponed[id])
			return nil
		})
	}
	_ = passes.Wait() // attempt keeps the errors
	for i, id := range inUse {
		if succeeded[i] {
			w.passed[id] = now
		}
	}
}

// attempt carries out a volume's records. A withheld purge keeps them, so that it stays visible.
func (w *sweeper) attempt(ctx context.Context, id uuid.UUID, records []objectstore.Info, p *postponement) (succeeded bool) {
	if !w.leads() {
		return false
	}
	var err error
	for len(records) > 0 && err == nil {
		n := 0
		for size := int64(0); n < len(records) && size < sweepBytes; n++ {
			size += records[n].Size
		}
		err, records = w.sweepVolume(ctx, id, records[:n]), records[n:]
	}
	pause := min(max(time.Since(p.since), w.every), 24*time.Hour)
	switch p.failed = nil; {
	case errors.Is(err, volumelog.ErrDiverged), errors.Is(err, volumelog.ErrHeld):
		if p.withheld == nil {
			w.set.opt.Event("warning", "mirror_diverged", id, fmt.Sprintf("the purge is not passed on to mirror %s: %v", w.Name, err))
		}
		p.withheld, pause = err, min(pause, time.Hour)
	case err == nil:
		p.withheld = nil
	case !errors.Is(err, volumelog.ErrOutOfTurn): // a clone that is not copied yet shows its own lag
		p.failed = err
	}
	p.until = time.Now().Add(pause)
	return err == nil
}

// listDue returns the records that are due, oldest first. Both the site's date and the store's must
// say so, because the delay is what protects the mirror.
func (w *sweeper) listDue(ctx context.Context) (map[uuid.UUID][]objectstore.Info, error) {
	due, prefix := map[uuid.UUID][]objectstore.Info{}, recordPrefix(w.Secret)
	ctx, store := siteclock.OfStore(ctx)
	for after := ""; ; {
		page, err := w.From.List(ctx, prefix, after, listPage)
		if err != nil {
			return nil, err
		}
		for _, o := range page {
			at, id, ok := parseRecordName(strings.TrimPrefix(o.Key, prefix))
			if after = o.Key; ok && w.set.opt.Clock.Earliest().Sub(at) < max(w.DeleteAfter, minDelay) {
				return due, nil
			} else if ok && store.Confirms(o.Modified, w.DeleteAfter) {
				due[id] = append(due[id], o)
			}
		}
		if len(page) < listPage {
			return due, nil
		}
	}
}

// readRecords returns the authentic records among the listed ones, in order.
func (w *sweeper) readRecords(ctx context.Context, listed []objectstore.Info) ([]*deletion, error) {
	records := make([]*deletion, len(listed))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(parallelRecords)
	for i, o := range listed {
		reads.Go(func() error {
			body, err := w.From.Get(ctx, o.Key, maxRecord)
			if err == nil {
				records[i], err = decodeDeletion(w.Secret, o.Key, body)
			}
			if errors.Is(err, objectstore.ErrCorrupt) || errors.Is(err, objectstore.ErrTooLarge) {
				w.log.Warn("ignoring a record of deletions", "key", o.Key, "err", err)
			} else if !errors.Is(err, objectstore.ErrNotFound) {
				return err
			}
			return nil
		})
	}
	if err := reads.Wait(); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(records, func(d *deletion) bool { return d == nil }), nil
}

// sweepVolume carries out records of one volume, and deletes those that leave nothing to do.
func (w *sweeper) sweepVolume(ctx context.Context, id uuid.UUID, listed []objectstore.Info) error {
	records, err := w.readRecords(ctx, listed)
	if err != nil {
		return err
	}
	var keys, finished []string
	livesThere := w.set.opt.LivesIn(id, w.To.URL()) && !w.set.opt.LivesIn(id, w.source)
	for _, d := range records {
		if d.Purge != nil && livesThere {
			return errLivesThere
		} else if d.Purge != nil {
			if err := w.pair.Purge(ctx, id, *d.Purge); err != nil {
				return err
			}
		}
		keys = append(keys, d.Keys...)
	}
	needed := map[string]bool{}
	if len(keys) > 0 && !livesThere {
		left, err := w.deleter.Delete(ctx, id, keys)
		if err != nil && !errors.Is(err, volumelog.ErrDiverged) { // its new owner collects it
			return err
		}
		for _, key := range left {
			needed[key] = true
		}
	}
	for _, d := range records {
		if !slices.ContainsFunc(d.Keys, func(key string) bool { return needed[key] }) {
			finished = append(finished, d.key)
		}
	}
	if len(finished) == 0 {
		return nil
	}
	return w.From.Delete(ctx, finished...)
}
