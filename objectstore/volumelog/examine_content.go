package volumelog

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// Depth says how much of a volume Examine reads.
type Depth int

// Each depth includes those before it.
const (
	DepthTail     Depth = iota // the headers of the log behind the newest checkpoint; its map too if a loss is recorded
	DepthHeaders               // the checkpoint, and header and size of each object that it refers to
	DepthPayloads              // every byte of all those objects
)

// DepthListing is DepthHeaders, except that a data object only has to be listed, and that
// only the usage tables of snapshots' maps are read.
const DepthListing Depth = -1

// checkContent reads the snapshots and the data to the requested depth.
func (x *examination) checkContent(ctx context.Context) error {
	needed, depth := x.referenced, x.need.Depth
	if depth != DepthTail { // a restore tolerates an ancestor whose log is damaged
		if ancestor, err := x.ancestors.unpinned(ctx, x.b, x.id, x.snapshots, true); err != nil || ancestor != uuid.Nil {
			return cmp.Or(err, badCopyf("the log of the clone's ancestor %v is unreadable, and does not show the clone", ancestor))
		}
	}
	for _, p := range slices.Concat(x.tail, cmp.Or(x.need.Owner, &Uploaded{}).Ahead) {
		needed[p] = true
	}
	// A recorded gap in the history goes along with the copy, and expires there.
	table := x.snapshots.Value()
	table.Snapshots = slices.DeleteFunc(slices.Clone(table.Snapshots), func(s Snapshot) bool { return s.IsAnchor() && x.known.Past.Snapshots[s.ID] != "" })
	x.snapshots = &table
	if err := x.addSnapshotObjects(ctx, needed, depth); err != nil {
		return err
	}
	if x.dropAccepted(needed); depth == DepthListing {
		for p := range needed {
			if listed, err := x.inventory.HasData(ctx, x.snapshots.Resolve(x.id, p.Epoch), p); err != nil {
				return err
			} else if listed {
				delete(needed, p)
			}
		}
	}
	return checkObjects(ctx, x.b, x.id, x.snapshots, slices.Collect(maps.Keys(needed)), depth)
}

// addSnapshotObjects adds the objects that the snapshots need, and fails if a snapshot is damaged.
func (w *walker) addSnapshotObjects(ctx context.Context, needed map[Position]bool, depth Depth) error {
	if depth == DepthListing {
		reach, err := new(UsageCache).Reach(ctx, w.b, w.id, w.snapshots.All(), nil, Window{})
		if err != nil {
			return err
		}
		if reach.Complete() { // otherwise checkSnapshots names the damage
			for p := range reach.Objects() {
				needed[p] = true
			}
			return nil
		}
	}
	damaged, err := w.checkSnapshots(ctx, needed)
	if len(damaged) > 0 {
		return damaged[0].Err
	}
	return err
}

// checkObjects returns the error of one of the objects that are missing or damaged.
func checkObjects(ctx context.Context, b objectstore.Bucket, self uuid.UUID, table *SnapshotTable, all []Position, depth Depth) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var workers sync.WaitGroup
	for share := range slices.Chunk(all, len(all)/fetchWindow+1) {
		workers.Go(func() {
			for _, p := range share {
				id := table.Resolve(self, p.Epoch)
				info, err := b.Head(ctx, LogKey(id, p))
				if err == nil && depth == DepthPayloads {
					_, err = Reader{}.verifyObject(ctx, b, id, p)
				} else if err == nil {
					_, err = readHeader(ctx, b, id, p, info.Size)
				}
				err = orThinned(ctx, b, id, p, err, func(t *thinObject, o objectstore.Info) (err error) {
					if depth < DepthPayloads {
						return t.readHeader(ctx, b, nil, o.Size)
					}
					_, err = t.read(ctx, b, nil)
					return err
				})
				if err != nil {
					fail(about("check", LogKey(id, p), err))
					return
				}
			}
		})
	}
	workers.Wait()
	return context.Cause(ctx)
}
