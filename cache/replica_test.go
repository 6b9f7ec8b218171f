package cache

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/objectstore"
)

// afterList calls a function once the bucket has answered a listing.
type afterList struct {
	objectstore.Bucket
	f func(prefix string)
}

func (b afterList) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	defer b.f(prefix)
	return b.Bucket.List(context.WithoutCancel(ctx), prefix, after, limit)
}

// A node without a home map attaches before it serves. If its role ends just then, its next term
// must not upload with the writer of that epoch.
func TestRoleEndsRightAfterAnEarlyAttach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := newTierRig(t, 1<<20, nil)
		put(t, first.v, 0, 4096, 1)
		succeed(t, first.v.Wait(t.Context(), Object))

		e, a := newWorld().open(t), &alone{lsn: 1}
		defer closeEngine(t, e)
		cfg, standby := first.v.Status().Config, sync.OnceFunc(func() { a.r.Standby() })
		cfg.Bucket = afterList{first.w.bucket, func(prefix string) {
			if strings.HasSuffix(prefix, "/unreadable/") { // the last step of an attach
				standby()
			}
		}}
		v := a.open(t, e, cfg)
		succeed(t, a.r.Stand(Standing{Incarnation: [16]byte{1}, Base: 1, End: 1}, 1))
		for _, a.epoch = range []uint64{5, 6} {
			synctest.Wait()
			a.r.Serve(a.epoch, 1)
			time.Sleep(time.Minute)
		}
		put(t, v, 0, 4096, 2)
		succeed(t, v.Wait(t.Context(), Object))
		if at := v.home.At().Position; at.Epoch != 6 {
			t.Errorf("the write was uploaded at %+v", at)
		}
	})
}

// When a cluster is founded, all volumes journal notes at once, faster than the disk takes them.
// The volume stays unlocked while the journal grows.
func TestReplicaNotesOutgrowTheJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, a, release := newWorld(), &alone{}, make(chan struct{})
		o, held := w.options(t), new(atomic.Bool)
		var watched atomic.Pointer[Volume]
		var unlocked atomic.Bool
		o.FS = vfs.Faulty(o.FS, func(op vfs.Op, name string, _ int64, _ int) error {
			if v := watched.Load(); v != nil && op == vfs.OpCreate && strings.Contains(name, "journal") && v.mu.TryRLock() {
				v.mu.RUnlock()
				unlocked.Store(true)
			}
			if op == vfs.OpSyncData && held.Swap(false) {
				<-release
			}
			return nil
		})
		e, err := Open(t.Context(), o)
		succeed(t, err)
		defer closeEngine(t, e)
		defer close(release)
		v := a.open(t, e, w.config("v", 1))
		synctest.Wait()
		watched.Store(v)
		held.Store(true)
		for mark := range uint64(o.JournalBytes / blockBytes) {
			succeed(t, a.r.Stand(Standing{Incarnation: [16]byte{1}}, mark+1))
			synctest.Wait()
		}
		if !unlocked.Load() {
			t.Error("the journal did not grow, or the volume was locked meanwhile")
		}
	})
}
