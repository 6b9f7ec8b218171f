package reserve_test

import (
	"errors"
	"fmt"
	"hash/crc32"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/reserve"
	"github.com/isergate/isergate/objectstore/s3test"
)

func held(t *testing.T, b objectstore.Bucket) (bytes int64) {
	pieces, err := b.List(t.Context(), reserve.Prefix, "", 1000)
	want(t, err, nil)
	for _, p := range pieces {
		bytes += p.Size
	}
	return bytes
}

func want(t *testing.T, err, target error) {
	t.Helper()
	if !errors.Is(err, target) {
		t.Fatalf("got %v, want %v", err, target)
	}
}

func TestOnlyMarkedPutsGetTheRoom(t *testing.T) {
	ctx, store := t.Context(), faulty.WithQuota(objectstore.NewMem(), func() int64 { return 2 << 20 })
	node, other := reserve.Keep(store), reserve.Keep(store)
	want(t, reserve.Put(ctx, node, "data", make([]byte, 1<<20)), nil)
	want(t, reserve.Put(ctx, node, "more", []byte{1}), objectstore.ErrFull)

	collecting := reserve.Use(ctx, reserve.PurgeBytes)
	want(t, reserve.Put(collecting, node, "too large", make([]byte, reserve.MinBytes)), objectstore.ErrFull)
	if n := held(t, store); n != reserve.PurgeBytes {
		t.Fatalf("%d bytes are left for a purge", n)
	}
	want(t, reserve.Put(collecting, node, "checkpoint", make([]byte, 100<<10)), nil)
	for _, k := range []*reserve.Keeper{node, other} {
		want(t, k.PutIfAbsent(ctx, "small", []byte{1}), objectstore.ErrFull) // although the store has room for it
	}
	want(t, reserve.Put(collecting, node, "second checkpoint", make([]byte, 600<<10)), nil)
	want(t, reserve.Put(reserve.Use(ctx, 0), store, "tombstones", make([]byte, 200<<10)), nil)

	want(t, store.Delete(ctx, "data"), nil)
	want(t, node.PutIfAbsent(ctx, "small", []byte{1}), nil)
	if n := held(t, store); n != reserve.MinBytes {
		t.Errorf("the reserve was restored to %d bytes", n)
	}
}

func TestKeeperRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, store := t.Context(), faulty.Wrap(objectstore.NewMem())
		k := reserve.Keep(store)
		for i := range 100 {
			want(t, k.PutIfAbsent(ctx, fmt.Sprint(i), nil), nil)
		}
		if lists := store.Calls(objectstore.OpList); lists != 1 {
			t.Errorf("%d listings", lists)
		}
		want(t, k.Grow(ctx, 3<<20), nil)
		want(t, store.Delete(ctx, reserve.Prefix+"0017"), nil) // by another node
		time.Sleep(time.Hour)
		want(t, k.PutIfAbsent(ctx, "later", nil), nil)
		if n := held(t, store); n != 3<<20 {
			t.Errorf("%d bytes", n)
		}
	})
}

func TestUploadsGoOnIfTheReserveIsDenied(t *testing.T) {
	store := faulty.Wrap(objectstore.NewMem())
	store.Add(faulty.Fault{Prefix: reserve.Prefix, Err: objectstore.ErrDenied})
	want(t, reserve.Keep(store).PutIfAbsent(t.Context(), "data", nil), nil)
}

// All volumes of a node ask at once when it starts.
func TestConcurrentGrowsShareRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, gate := faulty.Wrap(objectstore.NewMem()), make(chan struct{})
		store.Add(faulty.Fault{Op: objectstore.OpList, Action: faulty.Delay, Gate: gate})
		k := reserve.Keep(store)
		for i := range int64(20) {
			go func() {
				if err := k.Grow(t.Context(), (2+i%2)<<20); err != nil {
					t.Error(err)
				}
			}()
			synctest.Wait()
		}
		close(gate)
		synctest.Wait()
		if lists, puts := store.Calls(objectstore.OpList), store.Calls(objectstore.OpPut); lists != 2 || puts != 18 {
			t.Errorf("%d listings and %d puts", lists, puts)
		}
		if n := held(t, store); n != 3<<20 {
			t.Errorf("%d bytes", n)
		}
	})
}

// An upload's context carries the checksum of its own body, which a real store verifies.
func TestUploadWithChecksumRestoresTheReserve(t *testing.T) {
	if testing.Short() {
		t.Skip("starts an S3 server")
	}
	store, err := s3test.New(t, s3test.Versitygw).Open(t.Context(), "bucket", "")
	want(t, err, nil)
	defer store.Close()
	body := []byte("data")
	ctx := objectstore.WithChecksum(t.Context(), crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)))
	want(t, reserve.Keep(store).PutIfAbsent(ctx, "data", body), nil)
	if n := held(t, store); n != reserve.MinBytes {
		t.Errorf("the reserve holds %d bytes", n)
	}
}
