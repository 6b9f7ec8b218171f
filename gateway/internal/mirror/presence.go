package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/siteclock"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
)

// At format level 5, sites that use one mirror learn of each other from two kinds of keys in it:
//
//	mirror-alive/<time>       a heartbeat of the site that updates the mirror
//	mirror-restored/<volume>  another site restores this volume, so its owner should look
const (
	// HeartbeatPrefix begins the keys of heartbeats.
	HeartbeatPrefix = "mirror-alive/"
	restoredPrefix  = "mirror-restored/"

	beatEvery   = 20 * time.Second
	beatTimeout = 5 * time.Second
	keptBeats   = 30 // they are deleted together
	// staleAfter is the age from which a key is not worth watching. It allows for clocks that differ.
	staleAfter = time.Minute
)

// heartbeats is the state of the job that stores them.
type heartbeats struct {
	last      time.Time
	sent      int
	undropped error // why old ones remain; a full page of them would hide the new ones
}

// beat stores a heartbeat, and now and then deletes the old ones.
func (m *Mirror) beat(ctx context.Context) error {
	if !m.set.opt.Level5() || !m.leads() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, beatTimeout)
	defer cancel()
	h := &m.beats
	h.last = time.Now()
	key := fmt.Sprintf("%s%016x", HeartbeatPrefix, h.last.UnixNano())
	if err := m.To.PutIfAbsent(ctx, key, []byte("alive\n")); err != nil {
		return err
	}
	every := keptBeats
	if h.undropped != nil {
		every = 2 // within the grace period, so that one failure opens no problem
	}
	if h.sent++; h.sent%every == 1 {
		h.undropped = m.dropBeats(ctx, key)
	}
	return h.undropped
}

// endBeats deletes the heartbeats when the mirror stops, so that a restore after a clean shutdown
// does not wait.
func (m *Mirror) endBeats() {
	if time.Since(m.beats.last) < staleAfter && m.Err() == nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(m.ctx), time.Second)
		defer cancel()
		_ = m.dropBeats(ctx, "") // the next leader deletes what remains
	}
}

func (m *Mirror) dropBeats(ctx context.Context, except string) error {
	page, err := m.To.List(ctx, HeartbeatPrefix, "", listPage)
	var keys []string
	for _, o := range page {
		if o.Key != except {
			keys = append(keys, o.Key)
		}
	}
	if len(keys) == 0 {
		return err
	}
	return m.To.Delete(ctx, keys...)
}

// Watcher finds out whether a site is running. The zero value is ready, and safe for concurrent use.
type Watcher struct {
	silent sync.Map // by URL: the keys that have been watched in vain
}

// Running reports whether a key appears under one of the prefixes during the call. An existing key
// proves nothing: its site may have been lost a moment ago. If one is recent, the call can take a
// little longer than the interval between heartbeats.
func (w *Watcher) Running(ctx context.Context, b objectstore.Bucket, prefixes ...string) (bool, error) {
	b = objectstore.WithRetry(b, objectstore.RetryOptions{Budget: beatTimeout, OutlastThrottling: true})
	ctx, store := siteclock.OfStore(ctx)
	list := func() (keys []string, recent bool, err error) {
		for _, prefix := range prefixes {
			page, err := b.List(ctx, prefix, "", listPage)
			if err != nil {
				return nil, false, err
			}
			for _, o := range page {
				keys, recent = append(keys, o.Key), recent || store.Now().Sub(o.Modified) < staleAfter
			}
		}
		return keys, recent, nil
	}
	before, recent, err := list()
	if known, _ := w.silent.Load(b.URL()); !recent || known == strings.Join(before, " ") {
		return false, err
	}
	for began := time.Now(); time.Since(began) < beatEvery+beatTimeout; {
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return false, err
		}
		now, _, err := list()
		if err != nil || slices.ContainsFunc(now, func(key string) bool { return !slices.Contains(before, key) }) {
			return err == nil, err
		}
	}
	w.silent.Store(b.URL(), strings.Join(before, " "))
	return false, nil
}

// AnnounceRestore has the site that updates a mirror check a volume there at each audit. It needs
// format level 5.
func AnnounceRestore(ctx context.Context, b objectstore.Bucket, volume uuid.UUID) error {
	if err := b.PutIfAbsent(ctx, restoredPrefix+volume.String(), []byte("restored\n")); !errors.Is(err, objectstore.ErrExists) {
		return err
	}
	return nil
}

func listRestored(ctx context.Context, b objectstore.Bucket) (ids []uuid.UUID, err error) {
	page, err := b.List(ctx, restoredPrefix, "", listPage)
	for _, o := range page {
		if id, err := uuid.Parse(strings.TrimPrefix(o.Key, restoredPrefix)); err == nil {
			ids = append(ids, id)
		}
	}
	return ids, err
}
