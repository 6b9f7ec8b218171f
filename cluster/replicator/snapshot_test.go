package replicator

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// The owner loses power after each operation, and the first time before it could upload anything.
func TestSnapshotsAcrossFailover(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f, rng, ctx := newFleet(t, simulated, 3, 1), rand.New(rand.NewPCG(1, 1)), t.Context()
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		ready := func() {
			for _, m := range f.machines {
				check(m.engine.RaiseFormatLevel(volumelog.Format3))
			}
			f.until("all nodes are in sync", f.complete)
		}
		holder := func(x *cache.Volume) *machine {
			return f.machines[slices.IndexFunc(f.machines, func(m *machine) bool { return slices.Contains(m.engine.Volumes(), x) })]
		}
		thenFailOver := func(v *file, do func(*cache.Volume) error) {
			t.Helper()
			var owner *machine
			check(v.anywhere(func(x *cache.Volume) error { owner = holder(x); return do(x) }))
			owner.halt(rng)
			for block := range fileBlocks {
				check(v.check(block))
			}
			owner.restart(f)
			ready()
		}
		write := func(v *file) {
			for range 20 {
				check(v.write(rng))
			}
		}
		ready()
		parent := f.files[0]
		write(parent)
		saved := slices.Clone(parent.blocks)
		thenFailOver(parent, func(x *cache.Volume) error {
			resume, err := x.PauseUploads()
			check(err)
			s, err := x.CreateSnapshot(ctx, "s", cache.SnapshotOptions{})
			if errors.Is(err, volumelog.ErrSnapshotExists) { // by an attempt whose lease lapsed
				return nil
			} else if err != nil {
				resume()
			} else if s.Level != cache.Quorum {
				t.Errorf("the snapshot is at level %v", s.Level)
			}
			return err
		})
		write(parent)
		parent.blocks = slices.Clone(saved)
		thenFailOver(parent, func(x *cache.Volume) error { return x.Rollback(ctx, "s") })

		clone := &file{f: f, config: parent.config, blocks: saved}
		check(parent.anywhere(func(x *cache.Volume) error {
			id, m := uuid.New(), holder(x)
			if _, err := x.Clone(ctx, "s", cache.VolumeConfig{ID: id, Name: "clone"}); err != nil {
				return err
			}
			epoch, err := m.engine.Detach(ctx, id)
			check(err)
			clone.config.ID, clone.config.Name = id, "clone"
			places := []uuid.UUID{f.peers[m.i].ID, f.peers[(m.i+1)%3].ID, f.peers[(m.i+2)%3].ID}
			f.council.update(func(s *meta.State) {
				meta.Put(&s.Volumes, &meta.Volume{ID: id, Name: "clone", Policy: cache.ClusterPolicy, FirstEpoch: epoch + 1, Placement: places})
			})
			return nil
		}))
		f.files = append(f.files, clone)
		for _, m := range f.machines {
			m.open(clone)
		}
		ready()
		write(clone)
		thenFailOver(clone, func(x *cache.Volume) error { return x.Flush(ctx) })
		thenFailOver(clone, func(x *cache.Volume) error { return x.Flatten(ctx, nil) })
	})
}
