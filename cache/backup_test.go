package cache

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// backupRig is a family of volumes that changes at random, and a backup that is updated meanwhile.
// As the backup's bucket, it lets requests land in any order and checks the backup after each.
type backupRig struct {
	objectstore.Bucket
	site    *familyRig
	steps   *rand.Rand
	keys    []volumelog.MasterKey // newest first
	live    map[byte]*Volume
	history map[byte][]string // every content that a volume has had

	mu      sync.Mutex
	delays  *rand.Rand
	budget  int                  // changes until the copy is cut
	reached map[uuid.UUID]uint64 // by a restore from the backup
	purged  map[uuid.UUID]bool
}

var errCut = fmt.Errorf("%w: the copy is cut", objectstore.ErrUnsupported) // which is not retried

func (r *backupRig) land(key string, change func() error) error {
	r.mu.Lock()
	delay := time.Duration(r.delays.Int64N(int64(10 * time.Second)))
	r.mu.Unlock()
	time.Sleep(delay)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.budget--; r.budget < 0 {
		return errCut
	}
	defer r.check(key)
	return change()
}

func (r *backupRig) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	return r.land(key, func() error { return r.Bucket.PutIfAbsent(ctx, key, body) })
}

func (r *backupRig) Delete(ctx context.Context, keys ...string) (err error) {
	for _, key := range keys {
		err = errors.Join(err, r.land(key, func() error { return r.Bucket.Delete(ctx, key) }))
	}
	return err
}

// dryRun stops a restore at its first fence, when it has accepted the whole log.
type dryRun struct{ objectstore.Bucket }

func (dryRun) PutIfAbsent(context.Context, string, []byte) error { return errCut }

// check requires that no completely copied volume has become damaged or shorter.
func (r *backupRig) check(after string) {
	t, ctx := r.site.t, context.Background()
	for n := range byte(5) {
		id := uuid.UUID(new(world).config("", n).ID)
		if complete, _ := volumelog.HasCopy(ctx, r.Bucket, id); !complete || t.Failed() {
			continue
		}
		v, err := volumelog.Inspect(ctx, r.Bucket, id, true)
		if errors.Is(err, volumelog.ErrPurged) && r.reached[id] == 0 {
			continue
		}
		if err == nil && !r.purged[id] { // a purged clone loses its pin
			replay := volumelog.Replay{Keys: volumelog.NewKeys(id, r.site.e.opt.MasterKeys, true)}
			_, _, err = volumelog.RestoreWith(ctx, dryRun{r.Bucket}, id, volumelog.NewIdentity(id), replay, volumelog.RestoreOptions{CheckData: true})
			if errors.Is(err, errCut) {
				err = nil
			}
		}
		if err != nil || v.Err != nil || len(v.Damaged) > 0 || v.LSN < r.reached[id] {
			t.Errorf("after %s: v%d is at LSN %d, and was at %d: %v %v %v", after, n, v.LSN, r.reached[id], err, v.Err, v.Damaged)
		}
		r.reached[id] = v.LSN
	}
}

func (r *backupRig) step() {
	site, ctx := r.site, r.site.t.Context()
	ids := slices.Sorted(maps.Keys(r.live))
	n := ids[r.steps.IntN(len(ids))]
	v := r.live[n]
	_, absent := v.findSnapshot("s")
	switch action := r.steps.IntN(14); {
	case action == 0 && absent != nil:
		site.snapshot(v, "s")
	case action == 0:
		succeed(site.t, v.DeleteSnapshot(ctx, "s"))
	case action == 1 && absent == nil:
		succeed(site.t, v.Rollback(ctx, "s"))
	case action == 2 && len(r.history) < 4:
		clone := byte(len(r.history) + 1)
		r.live[clone], r.history[clone] = site.clone(v, clone), slices.Clone(r.history[n])
	case action == 3:
		succeed(site.t, v.Flatten(ctx, nil))
	case action == 4 && len(ids) > 1 && r.steps.IntN(2) == 0:
		r.mu.Lock()
		r.purged[v.id] = true
		r.mu.Unlock()
		site.purge(n)
		delete(r.live, n)
		return
	case action == 5:
		r.keys = slices.Insert(r.keys, 0, volumelog.MasterKey{byte(len(r.keys) + 1)})
		site.e.opt.MasterKeys.Set(r.keys...)
		succeed(site.t, v.RewrapKey(ctx))
	case action == 6:
		succeed(site.t, site.e.Forget(ctx, v.id, nil, false))
		v = site.restore(n)
		r.live[n] = v
	case action < 10:
		_, err := v.Collect(ctx, CollectOptions{})
		succeed(site.t, err)
	default:
		at := r.steps.IntN(4)
		site.write(v, "___"[:at]+string(rune('b'+r.steps.IntN(24))))
		r.history[n] = append(r.history[n], contentOf(site.t, v))
	}
	succeed(site.t, v.Wait(ctx, Object))
}

func contentOf(t *testing.T, v *Volume) (content string) {
	for i := range int64(4) {
		b, err := v.Read(t.Context(), i*letterBytes, 4096)
		succeed(t, err)
		content += string(b.Buffers()[0][:1])
		b.Release()
	}
	return content
}

// update runs a copy that is cut after budget changes, while the source takes some steps.
func (r *backupRig) update(budget, steps int) (err error) {
	r.budget = budget
	var running sync.WaitGroup
	running.Go(func() {
		var done []volumelog.Mirrored
		done, err = (&volumelog.Mirror{From: r.site.w.bucket, To: r}).Run(r.site.t.Context())
		for _, v := range done {
			err = errors.Join(err, v.Err)
		}
	})
	for range steps {
		time.Sleep(time.Duration(r.steps.IntN(20)) * time.Second)
		r.step()
	}
	running.Wait()
	return err
}

// restoreBackup restores the live volumes from a copy of the backup, and uses and audits them there.
func (r *backupRig) restoreBackup(current bool) {
	t, w := r.site.t, newWorld()
	all, err := r.List(t.Context(), "", "", 1000)
	succeed(t, err)
	for _, o := range all {
		body, err := r.Get(t.Context(), o.Key, o.Size)
		succeed(t, errors.Join(err, w.bucket.PutIfAbsent(t.Context(), o.Key, body)))
	}
	site := newFamilySite(t, w)
	site.e.opt.MasterKeys.Set(r.keys...)
	for n, source := range r.live {
		if r.reached[source.id] == 0 && !current {
			continue
		}
		contents := r.history[n]
		if current {
			contents = []string{contentOf(t, source)}
		}
		v := site.restore(n)
		site.want(v, contents...)
		site.write(v, "z")
		_, err := v.Collect(t.Context(), CollectOptions{})
		succeed(t, err)
		succeed(t, volumelog.CheckCopy(t.Context(), w.bucket, v.id, v.Uploaded(), volumelog.DepthPayloads))
	}
}

func TestBackupIsRestorableAtEveryMoment(t *testing.T) {
	testtier.SlowUnderRace(t)
	// Seed 7 interrupts the copy of a clone between its flatten and its next checkpoint.
	from, to := testtier.Seeds(t, 1, testtier.System.Pick(1, 3), 200)
	for seed := from; seed <= to; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withFamily(t, func(t *testing.T, site *familyRig) {
				r := &backupRig{
					Bucket: objectstore.NewMem(), site: site, steps: rand.New(rand.NewPCG(seed, 1)), delays: rand.New(rand.NewPCG(seed, 2)),
					keys: []volumelog.MasterKey{{1}}, live: map[byte]*Volume{1: site.v, 2: site.clone(site.v, 2)},
					history: map[byte][]string{1: {"aaaa"}, 2: {"aaaa"}}, reached: map[uuid.UUID]uint64{}, purged: map[uuid.UUID]bool{},
				}
				succeed(t, r.update(1000, 0))
				for round := range 4 {
					for range 10 {
						r.step()
					}
					last, err := round == 3, error(nil)
					if last {
						err = r.update(1000, 0)
					} else {
						err = r.update(r.steps.IntN(40), r.steps.IntN(12))
					}
					// A clone whose parent was purged since the last copy needs an empty destination.
					if err != nil && !errors.Is(err, errCut) && (len(r.purged) == 0 || !errors.Is(err, volumelog.ErrBadCopy)) {
						t.Fatal(err)
					}
					r.restoreBackup(last && err == nil)
				}
			})
		})
	}
}

// A restore begins at a checkpoint, so a flattened clone needs its pin until a checkpoint has the
// flatten. The recovery check and a mirror's deletions must agree with the restore.
func TestCopyLacksTheCheckpointOfAFlatten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFamilySite(t, newWorld(), onDemand) // or collection leaves a gap in the copy's log
		r.v = create(t, r.e, r.config(1))
		r.write(r.v, "aaaa")
		ctx, clone, backup := t.Context(), r.clone(r.v, 2), newFamilySite(t, newWorld())
		to := backup.w.bucket
		copyObjects := func(checkpoints bool) {
			synctest.Wait()
			all, err := r.w.bucket.List(ctx, "", "", 1000)
			succeed(t, err)
			for _, o := range all {
				if checkpoints || strings.Contains(o.Key, "/log/") {
					body, err := r.w.bucket.Get(ctx, o.Key, o.Size)
					succeed(t, errors.Join(err, to.Delete(ctx, o.Key), to.PutIfAbsent(ctx, o.Key, body)))
				}
			}
		}
		want := func(verdict error, ancestors ...uuid.UUID) {
			t.Helper()
			keys := volumelog.NewKeys(clone.id, r.e.opt.MasterKeys, true)
			receipt := volumelog.Receipt{Volume: clone.id, Position: clone.home.At().Position}
			if _, err := receipt.Try(ctx, to, keys, rand.New(rand.NewPCG(1, 1))); !errors.Is(err, verdict) {
				t.Errorf("recovery check: %v, want %v", err, verdict)
			}
			if got, err := (&volumelog.Pair{From: r.w.bucket, To: to}).Unpinned(ctx, clone.id); err != nil || !slices.Equal(got, ancestors) {
				t.Errorf("the mirror keeps %v, want %v: %v", got, ancestors, err)
			}
			if _, _, err := backup.e.Restore(ctx, backup.config(2)); (err == nil) != (verdict == nil) {
				t.Errorf("restore: %v, but the check should say %v", err, verdict)
			}
		}
		copyObjects(true)
		succeed(t, errors.Join(clone.Flatten(ctx, nil), r.v.ReleaseClones(ctx), r.v.Wait(ctx, Object)))
		copyObjects(false)
		want(volumelog.ErrBadCopy, r.v.id)
		copyObjects(true)
		want(nil)
	})
}
