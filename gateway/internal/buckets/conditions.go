package buckets

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/objectstore"
)

// Fencing relies on conditional writes, and a bucket's owner can switch them off at any time: Ceph
// ignores them once versioning is enabled. A node therefore uploads only while it has a recent proof.

// proofValid is a little longer than the period of the regular checks, so that uploads do not wait for
// a proof on the node that makes those.
const proofValid = retentionRetry + outageProbe

// ErrConditionsLost means that nothing was written, because the store no longer refuses to overwrite.
var ErrConditionsLost error = lostError{}

type lostError struct{}

func (lostError) Error() string {
	return "the store has lost its conditional writes, so it cannot stop a former owner"
}
func (lostError) Unwrap() error { return objectstore.ErrNoConditionalPut }

// verdict is what a store did with a conditional write that was sent no earlier than at.
type verdict struct {
	answer objectstore.ConditionalPut
	at     time.Time
}

func (v verdict) lost() bool {
	return v.answer == objectstore.ConditionalIgnored || v.answer == objectstore.ConditionalUnsupported
}

// conditions is what this node knows of the conditional writes of one bucket or mirror.
type conditions struct {
	waived  bool          // bucket.single_writer applies
	proving chan struct{} // a lock

	mu       sync.Mutex // guards the rest
	last     verdict
	failure  error // of the last proof that reached no verdict
	failures int
}

func (c *conditions) verdict() verdict {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last
}

func (c *conditions) record(v verdict) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !v.at.Before(c.last.at) {
		c.last = v
	}
}

// require returns nil if the store has honoured a conditional write since the given time, or need not.
// It asks the store unless a verdict is that recent. Callers that wait share the result.
func (c *conditions) require(ctx context.Context, store objectstore.Bucket, since time.Time) error {
	c.mu.Lock()
	v, failures := c.last, c.failures
	c.mu.Unlock()
	if c.waived && v.lost() {
		return nil // further proofs would only leave versions
	}
	if v.at.Before(since) {
		if err := c.prove(ctx, store, since, failures); err != nil {
			return err
		}
		v = c.verdict()
	}
	if v.lost() && !c.waived {
		return ErrConditionsLost
	}
	return nil
}

func (c *conditions) prove(caller context.Context, store objectstore.Bucket, since time.Time, failuresSeen int) error {
	select {
	case c.proving <- struct{}{}:
		defer func() { <-c.proving }()
	case <-caller.Done():
		return fmt.Errorf("%w: %w", objectstore.ErrTransient, caller.Err())
	}
	c.mu.Lock()
	before, failure, failedMeanwhile := c.last, c.failure, c.failures != failuresSeen
	c.mu.Unlock()
	if !before.at.Before(since) {
		return nil
	} else if failedMeanwhile {
		return failure
	}
	// The caller's values describe its own upload, such as its checksum and its job.
	ctx, began := withoutValues{caller}, time.Now()
	answer, err := overwrite(ctx, store, before.lost())
	if err == nil {
		c.record(verdict{answer, began})
	} else if caller.Err() == nil {
		c.mu.Lock()
		c.failure, c.failures = err, c.failures+1
		c.mu.Unlock()
	}
	return err
}

type withoutValues struct{ context.Context }

func (withoutValues) Value(any) any { return nil }

// overwrite puts objectstore.ProofKey until the store refuses. The first put may create the object, and the second
// may follow its deletion. One is enough for a store that is known to accept them all.
func overwrite(ctx context.Context, store objectstore.Bucket, knownLost bool) (objectstore.ConditionalPut, error) {
	puts := 3
	if knownLost {
		puts = 1
	}
	for range puts {
		err := store.PutIfAbsent(ctx, objectstore.ProofKey, []byte("isergate checks that this object cannot be overwritten\n"))
		switch {
		case errors.Is(err, objectstore.ErrExists):
			return objectstore.ConditionalHonoured, nil
		case errors.Is(err, objectstore.ErrUnsupported):
			return objectstore.ConditionalUnsupported, nil
		case err != nil:
			return objectstore.ConditionalUntested, err
		}
	}
	return objectstore.ConditionalIgnored, nil
}

// guarded is a bucket that refuses puts while its store is not known to honour their condition.
type guarded struct {
	objectstore.Bucket
	conditions *conditions
	store      objectstore.Bucket // takes the proofs, whose refusals are no errors in the metrics
}

var _ objectstore.Wrapper = guarded{}

// Unwrap lets package objectstore reach the store's settings and locks.
func (g guarded) Unwrap() objectstore.Bucket { return g.Bucket }

func (g guarded) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if err := g.conditions.require(ctx, g.store, time.Now().Add(-proofValid)); err != nil {
		return err
	}
	if g.conditions.waived && g.conditions.verdict().lost() { // as objectstore.Options.SingleWriter does
		_, err := g.Head(ctx, key)
		if err == nil {
			return fmt.Errorf("%w: %s", objectstore.ErrExists, key)
		} else if !errors.Is(err, objectstore.ErrNotFound) {
			return err
		}
	}
	return g.Bucket.PutIfAbsent(ctx, key, body)
}

// SingleWriter reports whether the operator accepts the bucket at a valid URL without conditional writes.
func (b *Set) SingleWriter(url string) bool { return b.config.SingleWriter && sameBucket(url, b.Main) }

// conditionsOf takes a canonical URL. It returns nil for a directory or memory, which cannot change.
func (b *Set) conditionsOf(url string) *conditions {
	if !strings.HasPrefix(url, "s3:") {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.conditions[url] == nil {
		b.conditions[url] = &conditions{waived: b.SingleWriter(url), proving: make(chan struct{}, 1)}
	}
	return b.conditions[url]
}

// Guard returns a result of OpenMirror that refuses puts with ErrConditionsLost, as attached buckets do.
func (b *Set) Guard(url string, mirror objectstore.Bucket) objectstore.Bucket {
	if c := b.conditionsOf(url); c != nil {
		return guarded{mirror, c, mirror}
	}
	return mirror
}

// Recheck is the regular check of a bucket or mirror, and returns ErrConditionsLost or nil. One node
// of a site passes always. The others ask the store only while they have no proof at all, or have
// found it faulty: their uploads bring the proofs that they need.
func (b *Set) Recheck(ctx context.Context, url string, store objectstore.Bucket, always bool) error {
	c := b.conditionsOf(url)
	if c == nil {
		return nil
	}
	if g, ok := store.(guarded); ok {
		store = g.store
	}
	v, fresh := c.verdict(), outageProbe
	if v.lost() { // a failing mirror is probed often, and each proof now leaves a version
		fresh = retentionRetry - outageProbe
	}
	if always || v.answer != objectstore.ConditionalHonoured {
		ctx, cancel := context.WithTimeout(ctx, retentionTimeout)
		defer cancel()
		_ = c.require(ctx, store, time.Now().Add(-fresh)) // other requests report an outage
	}
	if c.verdict().lost() && !c.waived {
		return ErrConditionsLost
	}
	return nil
}

// Prove tests the conditional writes of a bucket or mirror with a new request, and fails unless they
// work or bucket.single_writer applies. It must be called before a volume is taken over.
func (b *Set) Prove(ctx context.Context, url string) error {
	since, c := time.Now(), b.conditionsOf(url)
	if c == nil {
		return nil
	}
	err := objectstore.Retry(ctx, objectstore.StandardRetries(), func() error {
		if a := b.attachment(url); a.usable() {
			return c.require(ctx, a.raw, since)
		}
		store, err := b.OpenApart(ctx, url)
		if err != nil {
			return err
		}
		defer store.Close()
		return c.require(ctx, store, since)
	})
	if errors.Is(err, ErrConditionsLost) {
		return api.Errorf(api.CodeConflict, `bucket %s: %w: undo the change at the store, or use a copy made with "isergate bucket copy"; `+
			"if it is this site's bucket.url and no other site can write to it, set bucket.single_writer=true and restart", api.ReadableURLs(url), err)
	} else if err != nil {
		return api.Errorf(api.CodeUnavailable, "cannot test the conditional writes of bucket %s: %w", api.ReadableURLs(url), Advised(err))
	}
	return nil
}

// verdicts returns what is known of the buckets and mirrors that this site writes to, by URL.
func (b *Set) verdicts() map[string]*conditions {
	b.mu.Lock()
	all := maps.Clone(b.conditions)
	b.mu.Unlock()
	state := b.catalog().State()
	maps.DeleteFunc(all, func(url string, _ *conditions) bool {
		m := state.MirrorAt(url)
		updated := m != nil && !m.Switched && state.Standby.Role != catalog.Following
		return !updated && !b.used(url)
	})
	return all
}

func (b *Set) conditionFaults() (faults []api.Fault) {
	all, state := b.verdicts(), b.catalog().State()
	for _, url := range slices.Sorted(maps.Keys(all)) {
		v := all[url].verdict()
		if !v.lost() || all[url].waived {
			continue
		}
		f := api.Fault{Type: "conditions_lost", Bucket: url, Text: "the store's answer to a conditional write: " + v.answer.String()}
		if m := state.MirrorAt(url); m != nil && !b.used(url) {
			f.Mirror = m.Name
		}
		faults = append(faults, f)
	}
	return faults
}

// ConditionsUnknown returns the buckets and mirrors whose conditional writes this process has yet to test.
func (b *Set) ConditionsUnknown() (urls []string) {
	for url, c := range b.verdicts() {
		if c.verdict().answer == objectstore.ConditionalUntested {
			urls = append(urls, url)
		}
	}
	return urls
}
