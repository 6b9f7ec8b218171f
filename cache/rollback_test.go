package cache

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// withEachMap runs a test on 1 MiB of cached data, with a flat, a private and a shared map.
func withEachMap(t *testing.T, test func(*testing.T, *tierRig)) {
	for _, c := range []struct{ level, private int }{{volumelog.Format3, 0}, {formatLevel5, 0}, {formatLevel5, 1}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTierRig(t, 1<<20, func(o *Options) { onDemand(o); o.FormatLevel, o.PrivateMapExtents = c.level, c.private })
				synctest.Wait() // while the journal has few segments, uploads are copied to lines
				r.fill(8)
				test(t, r)
			})
		})
	}
}

func (r *tierRig) rollBack(name string, content []byte) {
	r.t.Helper()
	succeed(r.t, r.v.Rollback(r.t.Context(), name))
	copy(r.image, content)
}

// missed reads the whole volume, and returns the bytes that the cache lacked.
func (r *tierRig) missed() int64 {
	r.t.Helper()
	synctest.Wait()
	r.e.tier.Memory.DropVolume(r.v.id)
	before := r.v.CacheStatus().MissBytes
	r.read(0, int64(len(r.image)))
	synctest.Wait() // fetched data is admitted after the read has returned
	return r.v.CacheStatus().MissBytes - before
}

func TestRollbackKeepsTheCache(t *testing.T) {
	withEachMap(t, func(t *testing.T, r *tierRig) {
		old := r.snapshot("old")
		r.write(64<<10, 128<<10)
		r.write(512<<10+512, 512)
		newer := r.snapshot("new")
		for i, name := range []string{"old", "new", "old"} {
			r.wantLocalAfterRead()
			r.rollBack(name, [][]byte{old, newer}[i%2])
			synctest.Wait() // for the disk's writer
			if n := r.v.CacheStatus().ResidentBytes; n > 1<<20-128<<10 {
				t.Errorf("%d bytes count as cached after the rollback to %s", n, name)
			}
			if n := r.missed(); n < 128<<10 || n > 192<<10 { // three lines
				t.Errorf("%d bytes were not cached after the rollback to %s", n, name)
			}
		}
		r.write(64<<10, 4096)
		succeed(t, r.v.Wait(t.Context(), Object))
		r.restart(r.w)
		r.wantLocal("after a write and a restart")
	})
}

func (r *tierRig) wantLocalAfterRead() {
	r.t.Helper()
	r.missed()
	r.wantLocal("after a read")
}

// partOutage fails the GETs of map parts until a time.
type partOutage struct {
	objectstore.Bucket
	until atomic.Pointer[time.Time]
}

func (b *partOutage) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	if until := b.until.Load(); until != nil && time.Now().Before(*until) && strings.Contains(key, "/checkpoint-part/") {
		return nil, objectstore.ErrTransient
	}
	return b.Bucket.Get(ctx, key, limit)
}

// The comparison of the maps fails, so the replaced data stays in the cache.
func TestRollbackNeverReturnsReplacedData(t *testing.T) {
	withRig(t, onDemand, func(t *testing.T, r *tierRig) {
		synctest.Wait()
		outage := &partOutage{Bucket: r.bucket.Bucket}
		r.bucket.Bucket = outage
		content := map[string][]byte{"old": r.snapshot("old")}
		r.write(0, 1<<20)
		content["new"] = r.snapshot("new")
		for _, name := range []string{"old", "new"} {
			r.wantLocalAfterRead()
			s, err := r.v.FindSnapshot(name)
			succeed(t, err)
			until := time.Now().Add(3 * time.Second)
			outage.until.Store(&until)
			succeed(t, r.v.uploadEdit(t.Context(), volumelog.TableEdit{Op: volumelog.EditRollback, Snapshot: s.ID}))
			copy(r.image, content[name])
			if resident, missed := r.v.CacheStatus().ResidentBytes, r.missed(); resident != 2<<20 || missed != 1<<20 {
				t.Errorf("rollback to %s: %d bytes stayed in the cache, and %d were missed", name, resident, missed)
			}
		}
	})
}

// Writes, snapshots of the present and the past, rollbacks and crashes alternate. A clone shares the cache.
func TestRollbacksAtRandom(t *testing.T) {
	testtier.SlowUnderRace(t)
	withEachMap(t, func(t *testing.T, r *tierRig) {
		history := r.e.FormatLevel() >= formatLevel4
		if history {
			succeed(t, r.v.SetHistory(t.Context(), time.Hour))
		}
		clone := r.cloneRig(2)
		names, content := []string{"s"}, [][]byte{slices.Clone(r.image)}
		inherited := clone.snapshot("inherited")
		for step := range 40 {
			r.write(r.rng.Int64N(1900)*512, (1+r.rng.Int64N(128))*512)
			name, target := fmt.Sprint("s", step), r.rng.IntN(len(names))
			switch step % 5 {
			case 0:
				names, content = append(names, name), append(content, r.snapshot(name))
			case 1:
				r.missed()
				r.rollBack(names[target], content[target])
			case 2:
				if !history {
					continue
				}
				time.Sleep(2 * time.Second)
				then, was := time.Now(), slices.Clone(r.image)
				time.Sleep(2 * time.Second)
				r.write(0, 256<<10)
				past, err := r.v.FindPast(t.Context(), then)
				succeed(t, err)
				_, err = r.v.SnapshotPast(t.Context(), name, past, "")
				succeed(t, err)
				r.missed()
				r.rollBack(name, was)
			case 3:
				clone.write(r.rng.Int64N(1900)*512, 64<<10)
				succeed(t, clone.v.Wait(t.Context(), Object))
				clone.missed()
				clone.rollBack("inherited", inherited)
			case 4: // the power fails at some step of a rollback whose record is durable
				r.missed()
				s, err := r.v.FindSnapshot(names[target])
				succeed(t, err)
				succeed(t, r.v.Wait(t.Context(), Object))
				r.w.setFault(bucketOutage)
				_, err = r.v.editTable(t.Context(), volumelog.TableEdit{Op: volumelog.EditRollback, Snapshot: s.ID})
				succeed(t, err)
				var steps atomic.Int64
				r.w.setFault(func(op string) error {
					if (op == "put" || op == "apply" || strings.Contains(op, "sync")) && steps.Add(1) > int64(step/5) {
						return errPower
					}
					return nil
				})
				time.Sleep(time.Second)
				copy(r.image, content[target])
				r.restart(r.w.crash(rand.New(rand.NewPCG(uint64(step), 1))))
				clone.w, clone.e, clone.bucket = r.w, r.e, r.bucket
				clone.v, err = r.e.Volume(t.Context(), r.config(2, 1<<20))
				succeed(t, err)
			}
			r.missed()
			clone.missed()
		}
	})
}

func TestSnapshotOperationsCostWhatChanged(t *testing.T) {
	testtier.SlowUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		a := agedParts(t, 2, true)
		b := &mapMeter{Bucket: a}
		n := newMapNode(t, a, formatLevel5)
		v := restoreAged(t, n.e, a, b)
		for i := range 12 {
			put(t, v.Volume, int64(i)*partSpan/8, blockBytes, 1)
			_, err := v.CreateSnapshot(t.Context(), fmt.Sprint("s", i), SnapshotOptions{})
			succeed(t, err)
		}
		time.Sleep(time.Minute)
		whole := int64(n.newest().Layers[0].Bytes)
		wantCost := func(what string, limit int64, f func() error) {
			b.bytes.Store(0)
			succeed(t, f())
			if synctest.Wait(); b.bytes.Load() > limit {
				t.Errorf("%s downloaded %d bytes of a map of %d", what, b.bytes.Load(), whole)
			}
		}
		wantCost("a diff", whole/16, func() error {
			return v.DiffSnapshots(t.Context(), "s2", "s11", func(volumelog.Change) error { return nil })
		})
		wantCost("a rollback", whole/16, func() error { return v.Rollback(t.Context(), "s3") })
		wantCost("an audit", whole*5/4, func() error { _, err := volumelog.Inspect(t.Context(), b, v.id, true); return err })
		wantCost("a verification", whole*9/4, func() error { _, err := v.Verify(t.Context()); return err })
	})
}

// mapMeter counts the bytes that are read of maps.
type mapMeter struct {
	objectstore.Bucket
	bytes atomic.Int64
}

func (b *mapMeter) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	body, err := b.Bucket.Get(ctx, key, limit)
	if strings.Contains(key, "/checkpoint-part/") {
		b.bytes.Add(int64(len(body)))
	}
	return body, err
}
