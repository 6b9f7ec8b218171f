package gateway

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/gateway/internal/host"
	"github.com/isergate/isergate/objectstore"
)

// roundTrip is the latency of a distant bucket.
const roundTrip = 30 * time.Millisecond

// distantBuckets maps the URL of a directory bucket to the *distant that stands in for it.
var distantBuckets sync.Map

func init() {
	next := buckets.OpenHook
	buckets.OpenHook = func(b objectstore.Bucket) objectstore.Bucket {
		if d, ok := distantBuckets.Load(b.URL()); ok {
			return d.(*distant)
		}
		return next(b)
	}
}

// distant counts requests, and delays each by a round trip.
type distant struct {
	objectstore.Bucket
	requests atomic.Int64
}

func (d *distant) wait() objectstore.Bucket {
	d.requests.Add(1)
	time.Sleep(roundTrip)
	return d.Bucket
}

func (d *distant) Close() error { return nil }

func (d *distant) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	return d.wait().PutIfAbsent(ctx, key, body)
}

func (d *distant) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	return d.wait().Get(ctx, key, limit)
}

func (d *distant) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	return d.wait().GetRange(ctx, key, off, into)
}

func (d *distant) Head(ctx context.Context, key string) (objectstore.Info, error) {
	return d.wait().Head(ctx, key)
}

func (d *distant) List(ctx context.Context, prefix, after string, max int) ([]objectstore.Info, error) {
	return d.wait().List(ctx, prefix, after, max)
}

func (d *distant) Delete(ctx context.Context, keys ...string) error {
	return d.wait().Delete(ctx, keys...)
}

// startWithoutSockets is Start for simulated time, which stands still while a goroutine listens.
func startWithoutSockets(t *testing.T, c config.Config) *Node {
	log := slog.New(slog.DiscardHandler)
	n := &Node{cfg: c, log: log, events: events.New(log), registry: prometheus.NewRegistry(), super: host.NewSupervisor(func(string) string { return "" })}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	t.Cleanup(func() { _ = n.Stop(context.Background()) })
	var m mode
	err := n.openDataDir()
	if err == nil {
		m, err = n.openMode(t.Context())
	}
	if err == nil {
		err = n.wire(m)
	}
	if err == nil {
		err = m.start(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// Time is simulated, so it counts the rounds of requests and nothing else.
func TestRestoreAllOf200Volumes(t *testing.T) {
	const volumes, requestsEach, limit = 200, 100, 30 * time.Second
	if testing.Short() {
		t.Skip("creates and restores many volumes")
	}
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, lostConfig, newConfig := t.Context(), testConfig(t), testConfig(t)
		url, store := lostConfig.Bucket.URL, &distant{Bucket: objectstore.NewMem()}
		distantBuckets.Store(url, store)
		defer distantBuckets.Delete(url)
		content := func(name string) []byte { return bytes.Repeat([]byte(name), 4096)[:4096] }
		lost := startWithoutSockets(t, lostConfig)
		for i := range volumes {
			v := createVolume(t, lost, api.CreateVolume{Name: fmt.Sprint("v", i), SizeBytes: 1 << 20, BlockSize: 4096})
			writeBlocks(t, v.Medium(), 1, content(v.Name()))
		}
		if err := lost.Drain(ctx); err != nil {
			t.Fatal(err)
		}
		stopNode(t, lost)

		newConfig.Bucket.URL = url
		n := startWithoutSockets(t, newConfig)
		store.requests.Store(0)
		began, scanned := time.Now(), make(chan []api.Operation, 1)
		time.AfterFunc(2*time.Second, func() {
			all, _ := n.service.Operations(ctx)
			scanned <- all.Items
		})
		requests, err := n.service.Restorable(ctx, url)
		if err != nil || len(requests) != volumes {
			t.Fatalf("%d volumes: %v", len(requests), err)
		}
		t.Logf("scan: %d requests in %d rounds", store.requests.Load(), time.Since(began)/roundTrip)
		var ids []uuid.UUID
		api.RestoreEach(ctx, n, requests, api.RestoreParallel, func(_ int, r api.Restored, err error) {
			if err != nil {
				t.Error(err)
			} else {
				ids = append(ids, uuid.MustParse(r.Volume.UUID))
			}
		})
		took, sent := time.Since(began), store.requests.Load()
		t.Logf("in all: %d requests in %d rounds, %v", sent, took/roundTrip, took)
		if took > limit || sent > volumes*requestsEach {
			t.Errorf("want at most %d requests and %v", volumes*requestsEach, limit)
		}
		if ops := <-scanned; !slices.ContainsFunc(ops, func(op api.Operation) bool {
			return op.Kind == "bucket_scan" && op.Unit == "volumes" && op.Total == volumes && op.Done > 0 && op.Done < volumes
		}) {
			t.Errorf("operations during the scan: %+v", ops)
		}
		for _, id := range ids {
			if v := n.volume(id); !bytes.Equal(readBlocks(t, v.Medium(), 1, 1), content(v.Name())) {
				t.Errorf("volume %s has other content", v.Name())
			}
		}
	})
}
