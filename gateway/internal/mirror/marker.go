package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/objectstore"
)

// MarkerKey names the object that marks a bucket as a mirror. Each node reads it once a minute, to
// learn whether the bucket is reachable and has not been emptied.
const MarkerKey = "mirror-of"

const (
	probeEvery   = time.Minute
	rulesEvery   = time.Hour
	probeTimeout = 30 * time.Second
	maxMarker    = 8 << 10
)

type marker struct {
	Source  string    `json:"source"`
	Name    string    `json:"name"`
	Created time.Time `json:"created"`
}

// SourceOf returns the URL of the bucket that b mirrors, or "" if it is not a mirror.
func SourceOf(ctx context.Context, b objectstore.Bucket) (string, error) {
	body, err := objectstore.WithRetry(b, objectstore.StandardRetries()).Get(ctx, MarkerKey, maxMarker)
	if errors.Is(err, objectstore.ErrNotFound) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	var found marker
	if err := json.Unmarshal(body, &found); err != nil {
		return "", fmt.Errorf("%w: %s: %v", objectstore.ErrCorrupt, MarkerKey, err)
	}
	return found.Source, nil
}

// probe checks the marker, and once an hour the lifecycle rules.
func (m *Mirror) probe(ctx context.Context) error {
	m.mu.Lock()
	active, rulesDue := m.active, time.Since(m.rulesAsked) >= rulesEvery
	m.mu.Unlock()
	if !active {
		return nil
	}
	if err := m.checkMarker(ctx); err != nil || !rulesDue {
		return err
	}
	err := m.CheckRules(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.rulesErr = err; err == nil {
		m.rulesAsked = time.Now()
	}
	return nil
}

// CheckRules reads the mirror's lifecycle rules for Warnings. After an error the last answer holds.
func (m *Mirror) CheckRules(ctx context.Context) error {
	if m.Rules == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(asMirror(ctx), lookupTimeout)
	defer cancel()
	r, err := m.Rules(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil && !slices.Contains(r.Unreadable, "lifecycle") || r.Unsafe() {
		m.rulesRead = true
		m.rule = objectstore.Retention{ExpiresCurrent: r.ExpiresCurrent, Archives: r.Archives}.String()
	}
	return err
}

// checkMarker probes the mirror. A marker that is missing or new voids all watermarks.
func (m *Mirror) checkMarker(caller context.Context) error {
	if m.duty() == Inactive {
		return nil
	}
	ctx, cancel := context.WithTimeout(caller, probeTimeout)
	defer cancel()
	to := objectstore.WithRetry(m.To, objectstore.StandardRetries())
	body, err := to.Get(ctx, MarkerKey, maxMarker)
	emptied := errors.Is(err, objectstore.ErrNotFound)
	if emptied {
		body, _ = json.Marshal(marker{m.source, m.Name, time.Now().UTC()}) // strings and a current time always encode
		if err = to.PutIfAbsent(ctx, MarkerKey, body); errors.Is(err, objectstore.ErrExists) {
			emptied = false // the read may be older than the first marker, and a new one has another nonce
			body, err = to.Get(ctx, MarkerKey, maxMarker)
		}
	}
	if err == nil && m.Conditions != nil {
		err = m.Conditions(ctx, m.leads())
	}
	if caller.Err() != nil {
		return caller.Err()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if (m.down == nil) != (err == nil) {
		m.log.Warn("mirror reachability changed", "reachable", err == nil, "err", err)
		m.tasks.probe.Raise()
		m.tasks.resume()
	}
	nonce := m.nonce
	if m.down = err; err == nil {
		nonce = fmt.Sprint(xxh3.Hash(body))
	}
	if m.nonce != "" && (emptied || nonce != m.nonce) {
		m.forgetLocked()
	}
	m.nonce = nonce
	m.broadcast()
	return err
}

// awaitBucket waits until the site is active and the last probe has succeeded.
func (m *Mirror) awaitBucket(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.await(ctx, m.mu, func() bool { return m.active && m.down == nil && m.nonce != "" })
}

// IsSource reports whether b is source under another URL. It puts an object to b and deletes it again.
func IsSource(ctx context.Context, source, b objectstore.Bucket) (same bool, err error) {
	ctx, key := asMirror(ctx), "mirrors/probe-"+uuid.NewString()
	if err := b.PutIfAbsent(ctx, key, []byte("probe\n")); err != nil && !errors.Is(err, objectstore.ErrExists) {
		return false, err
	}
	_, err = source.Head(ctx, key)
	if same = err == nil; errors.Is(err, objectstore.ErrNotFound) {
		err = nil
	}
	return same, errors.Join(err, b.Delete(ctx, key))
}
