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

// beat stores heartbeats while this node leads. It deletes them when the mirror stops, so that a
// restore after a clean shutdown does not wait.
func (m *Mirror) beat() {
	var last time.Time
	for sent := 0; m.awaitBucket(m.ctx) == nil && m.ctx.Err() == nil; _ = backoff.Sleep(m.ctx, m.set.opt.Poll) {
		if time.Since(last) < beatEvery || !m.set.opt.Level5() || !m.leads() {
			continue
		}
		last = time.Now()
		key := fmt.Sprintf("%s%016x", HeartbeatPrefix, last.UnixNano())
		ctx, cancel := context.WithTimeout(m.ctx, beatTimeout)
		if m.To.PutIfAbsent(ctx, key, []byte("alive\n")) == nil { // the probe reports an outage
			if sent++; sent%keptBeats == 1 {
				m.dropBeats(ctx, key)
			}
		}
		cancel()
	}
	if time.Since(last) < staleAfter && m.Err() == nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(m.ctx), time.Second)
		defer cancel()
		m.dropBeats(ctx, "")
	}
}

// dropBeats leaves what it cannot delete to the next call.
func (m *Mirror) dropBeats(ctx context.Context, except string) {
	page, _ := m.To.List(ctx, HeartbeatPrefix, "", listPage)
	var keys []string
	for _, o := range page {
		if o.Key != except {
			keys = append(keys, o.Key)
		}
	}
	if len(keys) > 0 {
		_ = m.To.Delete(ctx, keys...)
	}
}

// Watcher finds out whether a site is running. The zero value is ready, and safe for concurrent use.
type Watcher struct {
	silent sync.Map // by URL: the keys that have been watched in vain
}

// Running reports whether a key appears under one of the prefixes during the call. An existing key
// proves nothing: its site may have been lost a moment ago. If one is recent, the call can take a
// little longer than the interval between heartbeats.
func (w *Watcher) Running(ctx context.Context, b objectstore.Bucket, prefixes ...string) (bool, error) {
	b = objectstore.WithRetry(b, objectstore.RetryOptions{Budget: beatTimeout})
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
