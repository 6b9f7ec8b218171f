package gateway_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func briefTombstones(c *config.Config) { c.GC.Grace, c.GC.KeepTombstones = time.Second, time.Minute }

func TestTombstonesOfAFamilyExpireAfterItsLastClone(t *testing.T) {
	RunChurnSite(t, SiteOptions{Configure: briefTombstones, Keys: SharedKey.Keys}, func(t *testing.T, s ChurnSite) {
		s.Image()
		NoError(t, errors.Join(s.Clone("image", "early"), s.Clone("image", "sibling"), s.Clone("image", "child"), s.Snapshot("child"), s.Clone("child", "last")))
		buckets := []*SimBucket{s.Options.Bucket, s.AddMirror()}
		early, last, family := s.ID("early"), s.ID("last"), []uuid.UUID{s.ID("image"), s.ID("sibling"), s.ID("child")}
		NoError(t, s.Purge("early"))
		for _, b := range buckets {
			s.AwaitExpiry(b, early)
		}
		NoError(t, errors.Join(s.Purge("image"), s.Purge("sibling"), s.Purge("child")))
		for _, b := range buckets {
			s.WantKept(b, family...)
			NoError(t, volumelog.CheckCopy(t.Context(), b.Raw(), last, volumelog.Uploaded{}, volumelog.DepthPayloads))
		}
		NoError(t, s.Purge("last"))
		var deletes atomic.Int32
		for _, b := range buckets { // interrupt each step once
			s.Link(b).Intercept(func(op objectstore.Op, key string) error {
				if op == objectstore.OpDelete && (strings.HasSuffix(key, "/tombstone") || strings.HasPrefix(key, "purged/")) && deletes.Add(1)%2 == 1 {
					return fmt.Errorf("%w: interrupted", objectstore.ErrInvalid)
				}
				return nil
			})
		}
		s.Crash()
		NoError(t, s.Start())
		for _, b := range buckets {
			s.AwaitExpiry(b, append(family, last)...)
		}
	})
}

func TestTombstonesWaitForEveryMember(t *testing.T) {
	RunChurnSite(t, SiteOptions{Nodes: 3, Configure: briefTombstones}, func(t *testing.T, s ChurnSite) {
		NoError(t, errors.Join(s.Create("v"), s.Write("v", 0, 1)))
		id := s.ID("v")
		s.Nodes[2].Crash()
		NoError(t, RetrySimulated(func() error { return s.Purge("v") }))
		s.WantKept(s.Options.Bucket, id)
		NoError(t, s.Nodes[2].Start())
		s.AwaitExpiry(s.Options.Bucket, id)
	})
}

func TestTombstonesWaitForTheMirror(t *testing.T) {
	RunChurnSite(t, SiteOptions{Configure: briefTombstones}, func(t *testing.T, s ChurnSite) {
		NoError(t, errors.Join(s.Create("v"), s.Create("rescued"), s.Write("rescued", 0, 1)))
		id, rescued, far := s.ID("v"), s.ID("rescued"), s.AddMirror()
		s.Link(far).Cut("")
		NoError(t, errors.Join(s.Purge("v"), s.Purge("rescued")))
		other := ChurnSite{WorldSite: s.W.NewSite("b", SiteOptions{Bucket: s.W.NewBucket("other")}), T: t}
		s.WantKept(s.Options.Bucket, id)
		NoError(t, ErrorOf(other.Client().RestoreVolume(t.Context(), api.RestoreVolume{From: far.URL, Volume: "rescued"})))
		s.Link(far).Heal()
		s.AwaitExpiry(far, id)
		s.WantKept(s.Options.Bucket, rescued)
		NoError(t, other.Verify("rescued", 0, 1))
	})
}

func TestTombstonesOfARestoredVolumeKeepStoppingItsFirstSite(t *testing.T) {
	RunChurnSite(t, SiteOptions{}, func(t *testing.T, s ChurnSite) {
		NoError(t, errors.Join(s.Create("v"), s.Write("v", 0, 1), s.Client().Drain(t.Context())))
		id, bucket := s.ID("v"), s.Options.Bucket
		s.Link(bucket).Cut("")
		other := ChurnSite{WorldSite: s.W.NewSite("b", SiteOptions{Bucket: bucket, Configure: briefTombstones}), T: t}
		NoError(t, ErrorOf(other.Client().RestoreVolume(t.Context(), api.RestoreVolume{From: bucket.URL, Volume: "v"})))
		NoError(t, other.Purge("v"))
		s.WantKept(bucket, id)
	})
}

func TestNoPurgeNoteBelowLevel5(t *testing.T) {
	RunChurnSite(t, SiteOptions{Level: 4}, func(t *testing.T, s ChurnSite) {
		NoError(t, errors.Join(s.Create("v"), s.Purge("v")))
		if notes := s.Keys(s.Options.Bucket, "purged/"); len(notes) > 0 {
			t.Error(notes)
		}
	})
}

func TestBackupIsUpdatedAfterItsCloneHasExpired(t *testing.T) {
	RunChurnSite(t, SiteOptions{Configure: briefTombstones}, func(t *testing.T, s ChurnSite) {
		ctx, plain, used := t.Context(), objectstore.NewMem(), objectstore.NewMem()
		update := func(to objectstore.Bucket) error {
			NoError(t, s.Client().Drain(ctx))
			done, err := (&volumelog.Mirror{From: s.Options.Bucket.Raw(), To: to}).Run(ctx)
			for _, v := range done {
				err = errors.Join(err, v.Err)
			}
			return err
		}
		s.Image()
		NoError(t, errors.Join(s.Clone("image", "vm"), s.Write("vm", 1, 2), update(plain), update(used)))
		id := s.ID("vm")
		_, _, err := volumelog.Restore(ctx, used, id, volumelog.NewIdentity(uuid.New()), volumelog.Replay{})
		NoError(t, errors.Join(err, s.Purge("vm")))
		s.AwaitExpiry(s.Options.Bucket, id)
		NoError(t, update(plain))
		if err := update(used); !errors.Is(err, volumelog.ErrPinNeeded) {
			t.Errorf("the update of a backup in which the clone was restored: %v", err)
		}
	})
}
