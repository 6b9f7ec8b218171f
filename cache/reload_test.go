package cache

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// putObject writes one 4 KiB block and uploads it as an object of its own.
func putObject(t *testing.T, v *Volume, block int64, fill byte) {
	t.Helper()
	put(t, v, block*4096, 4096, fill)
	succeed(t, v.Wait(t.Context(), Object))
}

// heldParts holds reads of checkpoint parts until release is closed, or fails them with err.
type heldParts struct {
	objectstore.Bucket
	release chan struct{}
	err     error
}

func (b heldParts) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	if strings.Contains(key, "checkpoint-part") {
		var fail <-chan time.Time
		if b.err != nil {
			fail = time.After(time.Millisecond)
		}
		select {
		case <-b.release:
		case <-fail:
			return nil, b.err
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return b.Bucket.Get(ctx, key, limit)
}

func (b heldParts) around(inner objectstore.Bucket) objectstore.Bucket {
	b.Bucket = inner
	return b
}

// openReloading serves a volume whose map cannot catch up through the log, so attach loads a
// checkpoint. Its first blocks hold 1 and 4. stale is a copy of the bucket that is older than the map.
func openReloading(t *testing.T, wrap func(objectstore.Bucket) objectstore.Bucket) (v *Volume, stale objectstore.Bucket) {
	w := newWorld()
	cfg := w.config("a", 1)
	e := w.open(t)
	v = create(t, e, cfg)
	putObject(t, v, 0, 9)
	stale = objectstore.NewMem()
	objects, err := w.bucket.List(t.Context(), "", "", 1000)
	succeed(t, err)
	for _, o := range objects {
		body, err := w.bucket.Get(t.Context(), o.Key, o.Size)
		succeed(t, err)
		succeed(t, stale.PutIfAbsent(t.Context(), o.Key, body))
	}
	put(t, v, 0, 4096, 1)
	succeed(t, e.Drain(t.Context()))
	old, next := w.store.CrashClone(), v.home.At().Position
	for i := range byte(3) {
		putObject(t, v, 1, 2+i)
	}
	succeed(t, v.home.WriteCheckpoint(t.Context()))
	closeEngine(t, e)

	w.store = old
	succeed(t, w.bucket.Delete(t.Context(), volumelog.LogKey(cfg.ID, next)))
	cfg.Bucket = wrap(w.bucket)
	e = w.open(t)
	t.Cleanup(func() { succeed(t, e.Close(context.Background())) })
	v, err = e.Volume(t.Context(), cfg)
	succeed(t, err)
	synctest.Wait()
	return v, stale
}

func TestPauseWaitsForMapReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		held := heldParts{release: make(chan struct{})}
		v, _ := openReloading(t, held.around)
		time.AfterFunc(time.Second, func() { close(held.release) })
		resume, err := v.PauseUploads()
		succeed(t, err)
		defer resume()
		wantBytes(t, v, 0, 4096, 1)
	})
}

// A volume can leave a bucket that fails during a reload, but not for a copy that lacks its writes.
func TestCopyCheckDuringMapReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		held := heldParts{release: make(chan struct{})}
		v, stale := openReloading(t, held.around)
		resume, err := v.PauseUploads()
		succeed(t, err)
		defer resume()
		close(held.release)
		for name, b := range map[string]objectstore.Bucket{"stale": stale, "empty": objectstore.NewMem()} {
			if err := volumelog.CheckCopy(t.Context(), b, v.id, v.Uploaded(), volumelog.DepthTail); !errors.Is(err, volumelog.ErrBadCopy) {
				t.Errorf("%s copy: got %v, want ErrBadCopy", name, err)
			}
		}
		succeed(t, volumelog.CheckCopy(t.Context(), v.home.Bucket, v.id, v.Uploaded(), volumelog.DepthTail))
		resume()
		wantBytes(t, v, 0, 4096, 1)
	})
}

type failingPuts struct{ objectstore.Bucket }

func (failingPuts) PutIfAbsent(context.Context, string, []byte) error { return objectstore.ErrFull }

func TestMapReloadNeedsNoUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, _ := openReloading(t, func(b objectstore.Bucket) objectstore.Bucket { return failingPuts{b} })
		wantBytes(t, v, 0, 4096, 1)
		wantBytes(t, v, 4096, 4096, 4)
	})
}

func TestReadsWaitForMapReload(t *testing.T) {
	for name, partErr := range map[string]error{"slow": nil, "failing": objectstore.ErrTransient} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				held := heldParts{release: make(chan struct{}), err: partErr}
				v, _ := openReloading(t, held.around)
				b, err := v.Read(t.Context(), 0, 4096)
				if err == nil {
					b.Release()
				}
				if !errors.Is(err, ErrBusy) {
					t.Errorf("Read during the reload: %v", err)
				}
				if mapped, _, err := v.Mapped(t.Context(), 0, 4096); !errors.Is(err, ErrBusy) {
					t.Errorf("Mapped during the reload: %v, %v", mapped, err)
				}
				time.AfterFunc(time.Second, func() { close(held.release) })
				wantBytes(t, v, 0, 4096, 1)
				wantBytes(t, v, 4096, 4096, 4)
			})
		})
	}
}

func TestFollowerRejectsHalfLoadedMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		cfg := w.config("a", 1)
		e := w.open(t)
		defer closeEngine(t, e)
		owner := create(t, e, cfg)
		step := func(block int64) {
			putObject(t, owner, block, 1)
			succeed(t, owner.home.WriteCheckpoint(t.Context()))
		}
		step(0)

		e2 := newWorld().open(t)
		defer closeEngine(t, e2)
		held := heldParts{Bucket: w.bucket, release: make(chan struct{})}
		cfg.Bucket = held
		follower, err := e2.newVolume(cfg)
		succeed(t, err)
		succeed(t, follower.openHome())
		done := make(chan error)
		go func() { _, err := follower.approach(t.Context(), 1); done <- err }()
		synctest.Wait()
		step(2)
		step(2) // deletes the part that the follower is waiting for
		close(held.release)
		succeed(t, <-done)
		_, err = follower.approach(t.Context(), 1) // ends before it loads anything
		succeed(t, err)
		if at := follower.home.At(); !at.Loading {
			t.Errorf("the map counts as complete: %+v", at)
		}

		_, err = follower.approach(t.Context(), 3)
		succeed(t, err)
		want, err := owner.home.Lookup(0, 64, nil)
		succeed(t, err)
		got, err := follower.home.Lookup(0, 64, nil)
		succeed(t, err)
		if !slices.Equal(got, want) {
			t.Errorf("the follower has %v, the owner %v", got, want)
		}
	})
}

func TestRestartsDoNotStarveCheckpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		cfg := w.config("a", 1)
		every := w.options(t).CheckpointObjects
		open := (*Engine).Create
		for run := range 6 {
			e := w.open(t)
			v, err := open(e, t.Context(), cfg)
			succeed(t, err)
			open = (*Engine).Volume
			putObject(t, v, 0, 1)
			putObject(t, v, 0, 2)
			succeed(t, e.Drain(t.Context()))
			closeEngine(t, e)
			m, err := volumelog.NewestCheckpoint(t.Context(), w.bucket, cfg.ID)
			succeed(t, err)
			behind := 2 * (run + 1)
			if m != nil {
				behind -= int(m.LSN)
			}
			if behind >= every {
				t.Fatalf("run %d: %d objects follow the newest checkpoint", run, behind)
			}
		}
	})
}
