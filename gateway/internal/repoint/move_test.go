package repoint

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

var request = api.RepointBucket{From: "s3://old", To: "s3://new"}

// rig is a real engine with one volume, and a complete copy of its bucket. Both buckets are in memory.
type rig struct {
	*testing.T
	catalog.Store
	service      *Service
	id           uuid.UUID
	volume       *cache.Volume
	others       map[uuid.UUID]*cache.Volume
	old, copied  *hanging
	term         atomic.Uint64
	beforeCommit func() error
}

// hanging is a bucket whose uploads can be made to hang.
type hanging struct {
	objectstore.Bucket
	hangs atomic.Bool
}

func (h *hanging) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if h.hangs.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	return h.Bucket.PutIfAbsent(ctx, key, body)
}

func (r *rig) Update(change func(*catalog.State) error) (catalog.State, error) {
	draft := r.State()
	err := change(&draft)
	if err == nil {
		err = r.beforeCommit()
	}
	if err != nil {
		return r.State(), err
	}
	return r.Store.Update(change)
}

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// terms is a single node whose ownership term a test can change.
type terms struct {
	fleet.Topology
	rig *rig
}

func (t terms) Owner(uuid.UUID) (uuid.UUID, uint64) {
	return t.rig.service.Fleet.Self, t.rig.term.Load()
}

type local struct {
	fleet.Node
	rig *rig
}

func (l local) RepointStep(ctx context.Context, volume string, r api.RepointStep) (api.Repointed, error) {
	return l.rig.service.RepointStep(ctx, volume, r)
}

func newRig(t *testing.T) *rig { return newEncryptedRig(t, nil) }

// newEncryptedRig encrypts the volume unless ring is nil.
func newEncryptedRig(t *testing.T, ring *volumelog.KeyRing) *rig {
	r := &rig{T: t, id: uuid.New(), old: &hanging{Bucket: objectstore.NewMem()}, copied: &hanging{Bucket: objectstore.NewMem()}}
	r.beforeCommit = func() error { return nil }
	r.others = map[uuid.UUID]*cache.Volume{}
	var err error
	r.Store, err = catalog.OpenFile(t.TempDir())
	r.must(err)
	state, err := r.Update(func(s *catalog.State) error {
		s.Volumes = []catalog.Volume{{ID: r.id, Name: "v", SizeBytes: 1 << 20, BlockSize: 512, Policy: cache.DefaultPolicy, Bucket: request.From}}
		return nil
	})
	r.must(err)
	buckets := map[string]objectstore.Bucket{request.From: r.old, request.To: r.copied}
	r.service = &Service{
		Catalog: r,
		Routes:  &Routes{State: r.State, Open: func(_ context.Context, url string) (objectstore.Bucket, error) { return buckets[url], nil }},
		Engine:  func(id uuid.UUID) *cache.Volume { return cmp.Or(r.others[id], r.volume) },
		Fleet:   &fleet.Fleet{Topology: terms{fleet.Standalone(state.Node), r}, Self: state.Node, Local: local{rig: r}},
		Event:   func(string, string, uuid.UUID, string) {},
		Go:      func(f func(context.Context)) { go f(t.Context()) },
	}
	engine, err := cache.Open(t.Context(), cache.Options{
		Dir: "/cache", FS: vfs.NewMem(), HomeStore: homemap.NewMem(), Node: state.Node, Logger: slog.New(slog.DiscardHandler),
		SegmentBytes: 1 << 20, JournalBytes: 4 << 20, ArenaBytes: 4 << 20, ReadCacheBytes: -1, ReadCacheMemoryBytes: 4 << 20,
		MasterKeys: ring, FormatLevel: 4,
	})
	r.must(err)
	t.Cleanup(func() { r.must(errors.Join(engine.Close(context.Background()), r.Close())) })
	route, err := r.service.Routes.Of(t.Context(), r.id, request.From)
	r.must(err)
	r.volume, err = engine.Create(t.Context(), cache.VolumeConfig{ID: r.id, Name: "v", SizeBytes: 1 << 20, BlockSize: 512, Policy: cache.DefaultPolicy, Bucket: route, Encrypt: ring != nil})
	r.must(err)
	r.must(r.upload())
	_, err = volumelog.CatchUp(t.Context(), r.old, r.copied, r.id, volumelog.Position{})
	r.must(err)
	return r
}

// upload adds a record to the volume's log and waits a minute for it to reach the bucket.
func (r *rig) upload() error {
	ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
	defer cancel()
	r.must(r.volume.Resize(ctx, r.volume.Status().Config.SizeBytes+512))
	return r.volume.Wait(ctx, cache.Object)
}

// wantHome requires that uploads work, and that b has all of them.
func (r *rig) wantHome(b objectstore.Bucket) {
	r.Helper()
	r.must(r.upload())
	r.must(volumelog.CheckCopy(r.Context(), b, r.id, r.volume.Uploaded(), volumelog.DepthPayloads))
}

func TestHungUploadIsRepeatedInTheNewBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.old.hangs.Store(true)
		if r.upload() == nil {
			t.Fatal("the upload did not hang")
		}
		_, err := r.service.RepointBucket(t.Context(), request)
		r.must(err)
		r.wantHome(r.copied)
	})
}

func TestFailoverBeforeTheCommitKeepsTheOldBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.beforeCommit = func() error {
			r.term.Add(1)
			return nil
		}
		if _, err := r.service.RepointBucket(t.Context(), request); !errors.Is(err, errChanged) {
			t.Fatal(err)
		}
		r.wantHome(r.old)
	})
}

func TestOneChangeOfOwnerIsFollowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		good := r.copied.Bucket
		r.service.Hold = func(context.Context, string, uuid.UUID) func() {
			if r.copied.Bucket = good; r.term.Swap(1) == 0 {
				r.copied.Bucket = objectstore.NewMem() // the former owner's check fails
			}
			return func() {}
		}
		_, err := r.service.RepointBucket(t.Context(), request)
		r.must(err)
		r.wantHome(r.copied)
	})
}

func TestVolumeDeletedDuringTheCommandIsCopied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.beforeCommit = func() error {
			r.volume = nil
			_, err := r.Store.Update(func(s *catalog.State) error {
				s.Volumes = nil
				return nil
			})
			return err
		}
		if done, err := r.service.RepointBucket(t.Context(), request); err != nil || len(done.Volumes) != 0 || len(done.Copied) != 1 {
			t.Fatalf("%+v, %v", done, err)
		}
	})
}

func TestUncertainCommitHoldsUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		var decided atomic.Bool
		r.beforeCommit = func() error {
			if decided.Load() {
				return nil
			}
			return catalog.ErrUncertain
		}
		if _, err := r.service.RepointBucket(t.Context(), request); !errors.Is(err, catalog.ErrUncertain) {
			t.Fatal(err)
		}
		if r.upload() == nil {
			t.Fatal("an upload completed while the volume's bucket was undecided")
		}
		decided.Store(true)
		r.wantHome(r.copied)
	})
}

func TestCopyFromBeforeAKeyRotationGetsTheNewKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		retired, current := volumelog.MasterKey{1}, volumelog.MasterKey{2}
		ring := volumelog.NewKeyRing(retired)
		r := newEncryptedRig(t, ring)
		ring.Set(current, retired)
		r.must(r.volume.RewrapKey(t.Context()))
		r.must(r.old.Close())

		_, err := r.service.RepointBucket(t.Context(), request)
		r.must(err)
		r.wantHome(r.copied)
		r.must(volumelog.NewKeys(r.id, volumelog.NewKeyRing(current), true).Load(t.Context(), r.copied))
	})
}

// newCloneRig has an encrypted volume with the snapshot "s".
func newCloneRig(t *testing.T) *rig {
	r := newEncryptedRig(t, volumelog.NewKeyRing(volumelog.MasterKey{1}))
	_, err := r.volume.CreateSnapshot(t.Context(), "s", cache.SnapshotOptions{})
	r.must(errors.Join(err, r.upload()))
	return r
}

// clone makes a clone in the old bucket, without listing it.
func (r *rig) clone(id uuid.UUID) (*cache.Volume, error) {
	route, err := r.service.Routes.Of(r.Context(), id, request.From)
	if err != nil {
		return nil, err
	}
	return r.volume.Clone(r.Context(), "s", cache.VolumeConfig{ID: id, Name: "clone", Bucket: route})
}

func TestCloneListedDuringTheCommandMovesToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, id := newCloneRig(t), uuid.New()
		clone, err := r.clone(id)
		r.must(err)
		r.others[id] = clone
		r.beforeCommit = sync.OnceValue(func() error {
			_, err := r.Store.Update(func(s *catalog.State) error {
				entry := s.Volumes[0]
				entry.ID, entry.Name = id, "clone"
				s.Volumes = append(s.Volumes, entry)
				return nil
			})
			return err
		})
		r.service.Event = func(string, string, uuid.UUID, string) { // the parent has switched
			if released, err := volumelog.ReleasedPins(t.Context(), r.copied, []volumelog.Pin{{Clone: id, Snapshot: r.volume.Snapshots()[0].Position}}); err != nil || len(released) > 0 {
				t.Errorf("the clone was cancelled in the new bucket: %v", err)
			}
		}
		if done, err := r.service.RepointBucket(t.Context(), request); err != nil || len(done.Volumes) != 2 {
			t.Fatalf("switched %v: %v", done.Volumes, err)
		}
		r.id, r.volume = id, clone
		r.wantHome(r.copied)
	})
}

func TestCloneBegunDuringTheSwitchFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, cloned := newCloneRig(t), make(chan error, 1)
		r.beforeCommit = func() error {
			go func() {
				_, err := r.clone(uuid.New())
				cloned <- err
			}()
			synctest.Wait()
			return nil
		}
		_, err := r.service.RepointBucket(t.Context(), request)
		r.must(err)
		if err := <-cloned; !errors.Is(err, cache.ErrBusy) {
			t.Fatalf("a clone in the old bucket, with its pin in the new one: %v", err)
		}
	})
}

func TestVolumeCreatedAfterTheFirstSwitchIsCopied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, late := newRig(t), newRig(t)
		_, err := r.service.RepointBucket(t.Context(), request)
		r.must(err)
		_, err = volumelog.CatchUp(t.Context(), late.old, r.old, late.id, volumelog.Position{})
		r.must(err)
		r.others[late.id] = late.volume
		_, err = r.Update(func(s *catalog.State) error {
			s.Volumes = append(s.Volumes, late.State().Volumes[0])
			s.VolumeByID(late.id).Name = "late"
			return nil
		})
		r.must(err)
		_, err = r.service.RepointBucket(t.Context(), request)
		r.must(err)
		r.must(volumelog.CheckCopy(t.Context(), r.copied, late.id, late.volume.Uploaded(), volumelog.DepthPayloads))
	})
}
