package gc

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/parttest"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// rig is a collector with a fake host.
type rig struct {
	*parttest.Volume
	c *Collector
}

func newRig(t testing.TB, config parttest.Config, opt Options) *rig {
	r := &rig{Volume: parttest.New(t, config)}
	opt.Grace, opt.Idle, opt.MinBytes = cmp.Or(opt.Grace, -1), 10*time.Second, cmp.Or(opt.MinBytes, 4096)
	r.c = New(&r.Env, r, Parts{r.Home, r.Tier, r.Destage, r.Integrity}, NewSlots(8), opt)
	r.OnApplied(func(o *home.Object) {
		r.c.Note(o)
		r.c.Wake()
	})
	r.c.Schedule(r.Term)
	r.Write(0, int64(len(r.Image)))
	r.Upload()
	return r
}

func (r *rig) Backlog() (int64, uint64)        { return 0, math.MaxUint64 }
func (r *rig) AwaitPins(context.Context) error { return nil }

func (r *rig) LogRelocation(_ context.Context, data *destage.Relocation) (uint64, error) {
	return r.Note(destage.Effect{Relocate: true, Relocation: data}), nil
}

func (r *rig) Edit(ctx context.Context, e volumelog.TableEdit) error {
	r.Note(destage.Effect{Edit: &e})
	return r.AwaitUploads(ctx, true)
}

func (r *rig) AwaitUploads(ctx context.Context, _ bool) error { return r.Volume.AwaitUploads(ctx) }

// thin overwrites three quarters of each 64 KiB.
func (r *rig) thin() {
	for off := int64(0); off < int64(len(r.Image)); off += 64 << 10 {
		r.Write(off, 48<<10)
	}
	r.Upload()
}

func (r *rig) requests() int64 {
	c := &r.Home.Counters
	return c.Get.Load() + c.Put.Load() + c.List.Load() + c.Head.Load() + c.Delete.Load()
}

func TestIdleVolumeSettlesAndThenMakesNoRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, parttest.Config{}, Options{Grace: time.Hour})
		r.thin()
		if time.Sleep(59 * time.Minute); r.Home.Counters.Relocated.Load() == 0 || r.Home.Counters.Deleted.Load() != 0 {
			t.Errorf("in the grace period: %d bytes relocated, %d deleted", r.Home.Counters.Relocated.Load(), r.Home.Counters.Deleted.Load())
		}
		time.Sleep(time.Hour)
		if u := r.c.Usage(); u.LiveBytes != 4<<20 || u.StoredBytes > u.LiveBytes*3/2 {
			t.Errorf("after it: %+v", u)
		}
		before := r.requests()
		if time.Sleep(30 * 24 * time.Hour); r.requests() != before {
			t.Errorf("%d requests in an idle month", r.requests()-before)
		}
		r.Must(r.Read(0, 4<<20))
	})
}

func TestHoldStopsCycles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, parttest.Config{Bytes: 1 << 20}, Options{})
		first, second := r.c.Hold(), r.c.Hold()
		r.thin()
		first()
		if time.Sleep(time.Hour); r.Home.Counters.Relocated.Load() != 0 {
			t.Error("compaction ran during a hold")
		}
		second()
		if time.Sleep(time.Minute); r.Home.Counters.Deleted.Load() == 0 {
			t.Error("nothing was collected after the hold")
		}
	})
}

// BenchmarkWriteAmplification reports uploaded bytes per written byte in the steady state, headers
// and checkpoints included, and the mean ratio of the live objects' size to the live data. The
// volume fills 128 objects. It runs the automatic cycles in step with the writes, so that the
// result does not depend on the machine.
func BenchmarkWriteAmplification(b *testing.B) {
	const size, blocks, cycles = 64 << 20, 64 << 20 / 4096, 12 * busyFraction
	for name, block := range map[string]func() int64{
		"uniform": func() int64 { return rand.Int64N(blocks) },
		"90-10": func() int64 { // nine writes in ten go to a tenth of the volume
			if rand.IntN(10) > 0 {
				return rand.Int64N(blocks / 10)
			}
			return blocks/10 + rand.Int64N(blocks-blocks/10)
		},
	} {
		b.Run(name, func(b *testing.B) {
			r := newRig(b, parttest.Config{Bytes: size, ObjectBytes: size / 128}, Options{Manual: true, MinBytes: 256 << 10})
			run := func() (space float64) {
				for range cycles {
					for range blocks / busyFraction {
						r.Write(block()*4096, 4096)
					}
					for _, kind := range []cycleKind{cycleDelete, cycleBusy} { // measures before and after
						r.Must(r.c.betweenCycles(b.Context(), func(ctx context.Context) error {
							return r.c.current.runCycle(ctx, &cycle{kind: kind})
						}))
						space += float64(r.Home.ObjectBytes.Load()) / size / (2 * cycles)
					}
				}
				return space
			}
			run()
			for c := &r.Home.Counters; b.Loop(); {
				uploaded, checkpoints := c.Uploaded.Load(), c.Checkpoints.Load()
				b.ReportMetric(run(), "space")
				uploaded, checkpoints = c.Uploaded.Load()-uploaded, c.Checkpoints.Load()-checkpoints
				b.ReportMetric(float64(uploaded)/(cycles*size/busyFraction), "amplification")
				b.ReportMetric(100*float64(checkpoints)/float64(uploaded-checkpoints), "checkpoint-%")
			}
		})
	}
}

// snapshot takes a snapshot, and returns it with the LSN of each 4 KiB block.
func (r *rig) snapshot(name, schedule string) (uuid.UUID, []uint64) {
	id := uuid.New()
	r.Must(r.Edit(r.Env.Ctx, volumelog.TableEdit{Op: volumelog.EditCreate, New: volumelog.Snapshot{ID: id, Name: name, Time: time.Now(), Schedule: schedule}}))
	blocks := make([]uint64, len(r.Image)/4096)
	_, err := r.Home.Walk(r.Env.Ctx, func(x extent.Extent) {
		for s := x.Start; s < x.End(); s += 8 {
			blocks[s/8] = x.LSN
		}
	})
	r.Must(err)
	return id, blocks
}

// stored returns the size of the bucket.
func (r *rig) stored() (bytes int64) {
	for after := ""; ; {
		page, err := r.Home.Bucket.List(r.Env.Ctx, "", after, 1000)
		if r.Must(err); len(page) == 0 {
			return bytes
		}
		for _, o := range page {
			bytes, after = bytes+o.Size, o.Key
		}
	}
}

// Each hour an eighth of the volume is written, nine tenths of that to a tenth of its blocks.
func TestCompactionUnderRollingSnapshots(t *testing.T) {
	testtier.System.Only(t)
	testtier.SlowUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		const size, blocks, keep = 8 << 20, 2048, 2
		r, rng := newRig(t, parttest.Config{Bytes: size, ObjectBytes: size / 32}, Options{Grace: 15 * time.Minute, MinBytes: size / 64}), rand.New(rand.NewPCG(1, 1))
		var ids []uuid.UUID
		var versions [][]uint64
		worst := 0.0
		for hour := range 240 {
			for range blocks / 8 {
				block := rng.Int64N(blocks / 10)
				if rng.IntN(10) == 0 {
					block = blocks/10 + rng.Int64N(blocks-blocks/10)
				}
				r.Write(block*4096, 4096)
			}
			time.Sleep(30 * time.Minute)
			id, lsns := r.snapshot(fmt.Sprint("s", hour), "hourly")
			if ids, versions = append(ids, id), append(versions, lsns); len(ids) > keep {
				r.Must(r.Edit(t.Context(), volumelog.TableEdit{Op: volumelog.EditDelete, Snapshot: ids[0]}))
				r.c.Sweep()
				ids, versions = ids[1:], versions[1:]
			}
			time.Sleep(30 * time.Minute)
			distinct := map[[2]uint64]bool{}
			for _, lsns := range versions {
				for block, lsn := range lsns {
					distinct[[2]uint64{uint64(block), lsn}] = true
				}
			}
			worst = max(worst, float64(r.stored())/float64(len(distinct)*4096))
		}
		amplification := float64(r.Home.Counters.Uploaded.Load()-size) / (240 * size / 8)
		if t.Logf("at most %.2f times the distinct data; %.2f bytes uploaded per byte written", worst, amplification); worst > 1.6 {
			t.Error("want at most 1.6 times")
		}
		r.Must(r.Read(0, size))
		if found, err := r.Integrity.Verify(t.Context()); err != nil || found.Damaged != nil || found.DamagedSnapshots != nil {
			t.Errorf("%+v: %v", found, err)
		}
	})
}

func TestPinnedObjectsAreCopiedOnlyForTheirGarbage(t *testing.T) {
	for name, snapshotFirst := range map[string]bool{"the snapshot needs all of them": true, "they were sparse before the snapshot": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const size = 1 << 20
				r := newRig(t, parttest.Config{Bytes: size}, Options{Manual: true})
				collect := func(o Request) (Report, Usage) {
					report, err := r.c.Collect(t.Context(), o)
					r.Must(err)
					return report, r.c.Usage()
				}
				garbage, copied := int64(0), int64(0)
				if snapshotFirst {
					r.snapshot("s", "")
					r.thin()
				} else {
					r.thin()
					r.snapshot("s", "")
					garbage, copied = size*3/4, size/4
				}
				if report, u := collect(Request{DryRun: true}); u.PinnedGarbageBytes < garbage || u.PinnedGarbageBytes > garbage+4096 || u.PinnedBytes < size*3/4 || report.DeletedBytes != 0 {
					t.Errorf("%+v, %+v", u, report)
				}
				first, _ := collect(Request{})
				if second, _ := collect(Request{}); first.RelocatedBytes > copied || first.RelocatedBytes < copied/2 || first.RelocatedBytes+second.RelocatedBytes > copied {
					t.Errorf("%d and %d bytes were relocated, want up to %d in all", first.RelocatedBytes, second.RelocatedBytes, copied)
				}
			})
		})
	}
}
