package volumes

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
)

// A cluster frees a full store at the volume's owner, and after a failover at its successor.
func TestFullBucket(t *testing.T) {
	testtier.SlowUnderRace(t)
	InSimulatedTime(t, func(t *testing.T) {
		ctx := t.Context()
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		nodes, configs := StartCluster(t, 3)
		url := configs[0].Bucket.URL
		store, err := objectstore.Open(ctx, url, objectstore.Options{})
		check(err)
		id := CreateVolume(t, nodes[0], api.CreateVolume{Name: "v", SizeBytes: 2 << 20, BlockSize: 4096}).ID
		var owner *Node
		var engine *cache.Volume
		findOwner := func() {
			Until(t, "an owner", func() bool {
				i := slices.IndexFunc(nodes, func(n *Node) bool {
					v := n.VolumeByID(id)
					return v != nil && v.Copy.Owned(ctx) && v.Engine().Serving() == nil
				})
				if i >= 0 {
					owner, engine = nodes[i], nodes[i].VolumeByID(id).Engine()
				}
				return i >= 0
			})
		}
		describe := func() api.Volume {
			v, err := owner.Volume(ctx, "v")
			check(err)
			return v
		}
		findOwner()
		Until(t, "replicas", func() bool {
			r := describe().Replicas
			return len(r) == 3 && !slices.ContainsFunc(r, func(r api.Replica) bool { return !r.InSync })
		})
		noise, image := rand.NewChaCha8([32]byte{}), make([]byte, 2<<20)
		write := func() {
			_, _ = noise.Read(image) // never fails
			for off := 0; off < len(image); {
				l, err := engine.Reserve(ctx, int64(off), 256<<10)
				check(err)
				for _, b := range l.Buffers() {
					off += copy(b, image[off:])
				}
				check(l.Commit(ctx, false))
			}
		}
		collect := func() {
			Until(t, "a cycle", func() bool { // an automatic one may be starting a new epoch
				_, err := owner.CollectVolume(ctx, "v", api.CollectVolume{Wait: true, GraceSeconds: new(0.0)})
				if api.CodeOf(err) != api.CodeUnavailable || errors.Is(err, objectstore.ErrFull) {
					check(err)
				}
				return err == nil
			})
		}
		write()
		for _, failover := range []bool{false, true} {
			collect() // so that automatic collection has nothing to free before the snapshot is deleted
			_, err := owner.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})
			check(err)
			write()
			check(engine.Wait(ctx, cache.Object))
			used, err := faulty.Used(ctx, store)
			check(err)
			Quotas.Store(url, used)
			write()
			if failover {
				StopNode(t, owner)
				nodes = slices.DeleteFunc(nodes, func(n *Node) bool { return n == owner })
				findOwner()
			}
			Until(t, "a refused upload", func() bool { return describe().BucketFullSince != nil })
			owner.Parts.Buckets.AnnounceOutages(time.Now().Add(time.Minute))
			s, err := owner.Status(ctx)
			check(err)
			announced := slices.ContainsFunc(s.Events, func(e api.Event) bool { return e.Type == "bucket_full" && strings.Contains(e.Text, "volume gc") })
			if !announced || s.Bucket.FullSince == nil || len(s.BucketFull) != 1 || s.Bucket.Since != nil || len(s.BucketUnreachable) > 0 {
				t.Errorf("%+v", s)
			}
			if _, err := owner.RollbackVolume(ctx, "v", api.RollbackVolume{Snapshot: "s"}); api.ReasonOf(err) != api.ReasonBucketFull {
				t.Errorf("rollback: %v", err)
			}

			check(owner.DeleteSnapshot(ctx, "v", "s"))
			deleted := describe().Storage.DeletedBytes
			if collect(); describe().Storage.DeletedBytes < deleted+2<<20 {
				t.Fatalf("%+v", describe().Storage)
			}
			Quotas.Store(url, used+256<<10) // the checkpoints take some of the freed room
			check(engine.Wait(ctx, cache.Object))
			for _, n := range nodes {
				Until(t, "a replica follows", func() bool { return n.VolumeByID(id).Status().DirtyBytes == 0 })
			}
			b, err := engine.Read(ctx, 0, 2<<20)
			if check(err); !bytes.Equal(bytes.Join(b.Buffers(), nil), image) {
				t.Error("wrong data")
			}
			b.Release()
			Quotas.Delete(url)
		}

		used, err := faulty.Used(ctx, store)
		check(err)
		Quotas.Store(url, used)
		check(owner.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
		if left, err := faulty.Used(ctx, store); err != nil || left > used-2<<20 {
			t.Errorf("a purge left %d of %d bytes: %v", left, used, err)
		}
	})
}
