package buckets

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// maxArchived bounds the archived objects that are remembered for a bucket.
const maxArchived = 1000

// archived is the set of objects whose last read failed because the store has archived them.
type archived struct {
	mu   sync.Mutex
	keys map[string]bool
}

// note takes the outcome of a read.
func (a *archived) note(key string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case volumelog.WorkingSetOf(key) != uuid.Nil: // only a hint
	case err == nil, errors.Is(err, objectstore.ErrNotFound):
		delete(a.keys, key)
	case errors.Is(err, objectstore.ErrArchived) && len(a.keys) < maxArchived:
		if a.keys == nil {
			a.keys = map[string]bool{}
		}
		a.keys[key] = true
	}
}

func (a *archived) sorted() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Sorted(maps.Keys(a.keys))
}

// recheck reads the objects again, up to the first that still fails.
func (a *archived) recheck(ctx context.Context, bucket objectstore.Bucket) {
	ctx, cancel := context.WithTimeout(ctx, retentionRetry)
	defer cancel()
	for _, key := range a.sorted() {
		_, err := bucket.GetRange(ctx, key, 0, make([]byte, 1))
		if a.note(key, err); err != nil && !errors.Is(err, objectstore.ErrNotFound) {
			return
		}
	}
}

// checkSafety keeps Faults current on an idle site too. Only the coordinator looks for new rules, once
// a node has read them.
func (b *Set) checkSafety(ctx context.Context, coordinator func() bool) {
	for url, a := range b.all() {
		if !a.usable() || !b.used(url) {
			continue
		}
		_ = b.Recheck(ctx, url, a.raw, coordinator()) // Faults reports it
		if a.retention.unsafe.Load() != nil || !a.retention.read.Load() || coordinator() {
			a.retention.detect(ctx, a.raw)
		}
		a.health.archived.recheck(ctx, a.seen)
	}
}

// Faults lists the ending locks, lost conditional writes and unsafe rules of the buckets in use, and an
// archived object of each volume that has one. It sends no request.
func (b *Set) Faults() []api.Fault {
	faults := append(b.lockFaults(), b.conditionFaults()...)
	for url, a := range b.all() {
		if !a.usable() || !b.used(url) {
			continue
		}
		if rule := a.retention.unsafe.Load(); rule != nil {
			faults = append(faults, api.Fault{Type: "bucket_retention", Bucket: url, Text: *rule})
		}
		listed := map[string]bool{}
		for _, key := range slices.Backward(a.health.archived.sorted()) { // a bulk restore reaches the last one last
			if volume, _, _ := strings.Cut(strings.TrimPrefix(key, "volumes/"), "/"); !listed[volume] {
				listed[volume] = true
				faults = append(faults, api.Fault{Type: "objects_archived", Bucket: url, Volume: volume, Object: key, Text: "object " + key + " is archived"})
			}
		}
	}
	return faults
}

// MayBeArchived returns false if an object is readable or gone, or if its bucket is no longer used.
func (b *Set) MayBeArchived(ctx context.Context, url, key string) bool {
	if !b.used(url) {
		return false
	}
	a := b.attachment(url) // ProbeIdle attaches it on the coordinator
	if !a.usable() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, retentionTimeout)
	defer cancel()
	_, err := a.seen.GetRange(ctx, key, 0, make([]byte, 1))
	return err != nil && !errors.Is(err, objectstore.ErrNotFound)
}

// RulesUnknown returns the buckets in use whose lifecycle rules this process has never found safe.
func (b *Set) RulesUnknown() (urls []string) {
	for url, a := range b.all() {
		if !a.retention.read.Load() && b.used(url) {
			urls = append(urls, url)
		}
	}
	return urls
}

// judge records whether settings that were read in full are unsafe. If so, they are read again soon.
func (r *retention) judge(found objectstore.Retention) {
	switch {
	case found.Unsafe():
		r.unsafe.Store(new(found.String()))
		r.expires = time.Now().Add(retentionRetry / 2)
	case !slices.Contains(found.Unreadable, "lifecycle"): // a lost permission does not end a rule
		r.unsafe.Store(nil)
		r.read.Store(true)
	}
}
