package buckets

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/objectstore"
)

// store is a bucket as a test wants it.
type store struct {
	objectstore.Bucket
	down, careless, garbling *bool
}

func (s store) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	body, err := s.Bucket.Get(ctx, key, limit)
	if *s.garbling && len(body) > 0 {
		body[0] ^= 1
	}
	return body, err
}

var errDown = errors.New("no route to host")

func (s store) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if *s.down {
		return errDown
	}
	if *s.careless {
		if err := s.Delete(ctx, key); err != nil {
			return err
		}
	}
	return s.Bucket.PutIfAbsent(ctx, key, body)
}

func (s store) Close() error { return nil } // several nodes of a test share it

// A store is examined before it is used, and one that was examined may be down later.
func TestAttachRules(t *testing.T) { synctest.Test(t, testAttachRules) }

func testAttachRules(t *testing.T) {
	var down, careless, garbling bool
	mem := objectstore.NewMem()
	catalogue, err := catalog.OpenFile(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	attach := func(single bool) (*Set, error) {
		b, err := New(config.Bucket{URL: "s3://bucket/prefix", SingleWriter: single, Requests: 4}, t.TempDir(),
			func() catalog.Store { return catalogue }, mustMetrics(t), events.New(slog.New(slog.DiscardHandler)), slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		b.openURL = func(_ context.Context, _ string, o objectstore.Options) (objectstore.Bucket, error) {
			return store{mem, &down, &careless, &garbling}, nil
		}
		_, err = b.Open(t.Context(), "s3://bucket/prefix")
		return b, err
	}
	down = true
	if _, err := attach(false); err == nil {
		t.Fatal("a store that was never examined was taken unseen")
	}
	down, garbling = false, true
	if _, err := attach(false); !errors.Is(err, objectstore.ErrCorrupt) {
		t.Fatal("a store that changes bytes was taken:", err)
	}
	garbling, careless = false, true
	if _, err := attach(false); !errors.Is(err, objectstore.ErrNoConditionalPut) || !strings.Contains(err.Error(), "single_writer") {
		t.Fatal(err)
	}
	b, err := attach(true)
	if conditional, single := b.Describe(); err != nil || conditional != "ignored" || !single {
		t.Fatalf("%s, %v, %v", conditional, single, err)
	}
	down = true
	if _, err := attach(false); !errors.Is(err, objectstore.ErrNoConditionalPut) {
		t.Fatal("a store known to ignore conditions was taken because it was down:", err)
	}
	if b, err = attach(true); err != nil {
		t.Fatal(err)
	}
	if _, single := b.Describe(); !single {
		t.Fatal("a store known to ignore conditions is used as if it honoured them")
	}
	down, careless = false, false
	if b, err = attach(true); err != nil {
		t.Fatal(err)
	}
	if conditional, single := b.Describe(); conditional != "honoured" || single {
		t.Fatalf("%s, %v", conditional, single)
	}
	down = true
	if b, err = attach(false); err != nil {
		t.Fatal("an outage keeps a known store from being attached:", err)
	}
	down, garbling = false, true
	if _, err = attach(false); err != nil {
		t.Fatal("damage on the way keeps a known store from being attached:", err)
	}
	if conditional, _ := b.Describe(); conditional != "honoured" {
		t.Fatal(conditional)
	}
}

func mustMetrics(t *testing.T) *objectstore.Metrics {
	t.Helper()
	m, err := objectstore.NewMetrics(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestCloseDuringAFailingOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		catalogue, err := catalog.OpenFile(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		log := slog.New(slog.DiscardHandler)
		b, err := New(config.Bucket{URL: "mem:", Requests: 4}, t.TempDir(), func() catalog.Store { return catalogue }, mustMetrics(t), events.New(log), log)
		if err != nil {
			t.Fatal(err)
		}
		b.openURL = func(context.Context, string, objectstore.Options) (objectstore.Bucket, error) {
			time.Sleep(time.Second)
			return nil, errDown
		}
		opened := make(chan error)
		go func() {
			_, err := b.Open(t.Context(), b.Main)
			opened <- err
		}()
		synctest.Wait()
		if err := b.Close(); err != nil {
			t.Error(err)
		}
		if err := <-opened; !errors.Is(err, errDown) {
			t.Errorf("the open has returned %v", err)
		}
	})
}

// unconditional is a store that answers a conditional put with 501.
type unconditional struct{ objectstore.Bucket }

func (unconditional) PutIfAbsent(context.Context, string, []byte) error {
	return objectstore.ErrUnsupported
}

func TestRefusedConditionIsNoOutageForASingleWriter(t *testing.T) {
	catalogue, err := catalog.OpenFile(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	b, err := New(config.Bucket{URL: "s3://bucket", SingleWriter: true, Requests: 4}, t.TempDir(),
		func() catalog.Store { return catalogue }, mustMetrics(t), events.New(log), log)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	b.openURL = func(context.Context, string, objectstore.Options) (objectstore.Bucket, error) {
		return unconditional{objectstore.NewMem()}, nil
	}
	if _, err := b.Open(t.Context(), b.Main); err != nil {
		t.Fatal(err)
	}
	if since, reason := b.Outage(b.Main); since != nil {
		t.Error(reason)
	}
}
