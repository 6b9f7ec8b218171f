package gateway

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func briefTombstones(c *config.Config) { c.GC.Grace, c.GC.KeepTombstones = time.Second, time.Minute }

func (s churnSite) id(name string) uuid.UUID {
	v, err := s.engine(name)
	noError(s.t, err)
	return v.ID()
}

// wantKept gives expiry the time for several runs.
func (s churnSite) wantKept(b *simBucket, ids ...uuid.UUID) {
	s.t.Helper()
	time.Sleep(90 * time.Second)
	for _, id := range ids {
		noError(s.t, errorOf(b.raw().Head(s.t.Context(), "volumes/"+id.String()+"/tombstone")))
	}
}

// awaitExpiry waits until no key of a bucket names any of the volumes.
func (s churnSite) awaitExpiry(b *simBucket, ids ...uuid.UUID) {
	s.t.Helper()
	for began := time.Now(); ; time.Sleep(5 * time.Second) {
		left := slices.DeleteFunc(s.keys(b, ""), func(o objectstore.Info) bool {
			return !slices.ContainsFunc(ids, func(id uuid.UUID) bool { return strings.Contains(o.Key, id.String()) })
		})
		if len(left) == 0 {
			return
		} else if time.Since(began) > time.Hour {
			s.t.Fatalf("%s keeps %v", b.url, left)
		}
	}
}

func (s churnSite) addMirror() *simBucket {
	far := s.w.newBucket("far")
	noError(s.t, errorOf(s.client().AddMirror(s.t.Context(), api.AddMirror{Name: "far", URL: far.url, ChangeMirror: api.ChangeMirror{DeleteAfterSeconds: new(60.0)}})))
	noError(s.t, errorOf(s.client().WaitMirror(s.t.Context(), "far", api.WaitMirror{})))
	return far
}

func TestTombstonesOfAFamilyExpireAfterItsLastClone(t *testing.T) {
	runChurnSite(t, siteOptions{configure: briefTombstones, keys: sharedKey.keys}, func(t *testing.T, s churnSite) {
		s.image()
		noError(t, errors.Join(s.clone("image", "early"), s.clone("image", "sibling"), s.clone("image", "child"), s.snapshot("child"), s.clone("child", "last")))
		buckets := []*simBucket{s.options.bucket, s.addMirror()}
		early, last, family := s.id("early"), s.id("last"), []uuid.UUID{s.id("image"), s.id("sibling"), s.id("child")}
		noError(t, s.purge("early"))
		for _, b := range buckets {
			s.awaitExpiry(b, early)
		}
		noError(t, errors.Join(s.purge("image"), s.purge("sibling"), s.purge("child")))
		for _, b := range buckets {
			s.wantKept(b, family...)
			noError(t, volumelog.CheckCopy(t.Context(), b.raw(), last, volumelog.Uploaded{}, volumelog.DepthPayloads))
		}
		noError(t, s.purge("last"))
		var deletes atomic.Int32
		for _, b := range buckets { // interrupt each step once
			s.link(b).intercept(func(op objectstore.Op, key string) error {
				if op == objectstore.OpDelete && (strings.HasSuffix(key, "/tombstone") || strings.HasPrefix(key, "purged/")) && deletes.Add(1)%2 == 1 {
					return fmt.Errorf("%w: interrupted", objectstore.ErrInvalid)
				}
				return nil
			})
		}
		s.crash()
		noError(t, s.start())
		for _, b := range buckets {
			s.awaitExpiry(b, append(family, last)...)
		}
	})
}

func TestTombstonesWaitForEveryMember(t *testing.T) {
	runChurnSite(t, siteOptions{nodes: 3, configure: briefTombstones}, func(t *testing.T, s churnSite) {
		noError(t, errors.Join(s.create("v"), s.write("v", 0, 1)))
		id := s.id("v")
		s.nodes[2].crash()
		noError(t, retrySimulated(func() error { return s.purge("v") }))
		s.wantKept(s.options.bucket, id)
		noError(t, s.nodes[2].start())
		s.awaitExpiry(s.options.bucket, id)
	})
}

func TestTombstonesWaitForTheMirror(t *testing.T) {
	runChurnSite(t, siteOptions{configure: briefTombstones}, func(t *testing.T, s churnSite) {
		noError(t, errors.Join(s.create("v"), s.create("rescued"), s.write("rescued", 0, 1)))
		id, rescued, far := s.id("v"), s.id("rescued"), s.addMirror()
		s.link(far).cut("")
		noError(t, errors.Join(s.purge("v"), s.purge("rescued")))
		other := churnSite{s.w.newSite("b", siteOptions{bucket: s.w.newBucket("other")}), t}
		s.wantKept(s.options.bucket, id)
		noError(t, errorOf(other.client().RestoreVolume(t.Context(), api.RestoreVolume{From: far.url, Volume: "rescued"})))
		s.link(far).heal()
		s.awaitExpiry(far, id)
		s.wantKept(s.options.bucket, rescued)
		noError(t, other.verify("rescued", 0, 1))
	})
}

func TestTombstonesOfARestoredVolumeKeepStoppingItsFirstSite(t *testing.T) {
	runChurnSite(t, siteOptions{}, func(t *testing.T, s churnSite) {
		noError(t, errors.Join(s.create("v"), s.write("v", 0, 1), s.client().Drain(t.Context())))
		id, bucket := s.id("v"), s.options.bucket
		s.link(bucket).cut("")
		other := churnSite{s.w.newSite("b", siteOptions{bucket: bucket, configure: briefTombstones}), t}
		noError(t, errorOf(other.client().RestoreVolume(t.Context(), api.RestoreVolume{From: bucket.url, Volume: "v"})))
		noError(t, other.purge("v"))
		s.wantKept(bucket, id)
	})
}

func TestNoPurgeNoteBelowLevel5(t *testing.T) {
	runChurnSite(t, siteOptions{level: 4}, func(t *testing.T, s churnSite) {
		noError(t, errors.Join(s.create("v"), s.purge("v")))
		if notes := s.keys(s.options.bucket, "purged/"); len(notes) > 0 {
			t.Error(notes)
		}
	})
}

func TestBackupIsUpdatedAfterItsCloneHasExpired(t *testing.T) {
	runChurnSite(t, siteOptions{configure: briefTombstones}, func(t *testing.T, s churnSite) {
		ctx, plain, used := t.Context(), objectstore.NewMem(), objectstore.NewMem()
		update := func(to objectstore.Bucket) error {
			noError(t, s.client().Drain(ctx))
			done, err := (&volumelog.Mirror{From: s.options.bucket.raw(), To: to}).Run(ctx)
			for _, v := range done {
				err = errors.Join(err, v.Err)
			}
			return err
		}
		s.image()
		noError(t, errors.Join(s.clone("image", "vm"), s.write("vm", 1, 2), update(plain), update(used)))
		id := s.id("vm")
		_, _, err := volumelog.Restore(ctx, used, id, volumelog.NewIdentity(uuid.New()), volumelog.Replay{})
		noError(t, errors.Join(err, s.purge("vm")))
		s.awaitExpiry(s.options.bucket, id)
		noError(t, update(plain))
		if err := update(used); !errors.Is(err, volumelog.ErrPinNeeded) {
			t.Errorf("the update of a backup in which the clone was restored: %v", err)
		}
	})
}
