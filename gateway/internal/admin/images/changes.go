package images

import (
	"context"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/internal/meter"
)

// ExportChanges implements api.ChangeService. The owner lists the changes, and this node reads them.
func (a *Service) ExportChanges(ctx context.Context, name, since string, read func(diskimage.Changes) error) error {
	of, snapshot, found := strings.Cut(name, "@")
	if !found {
		return rules.Invalid("an incremental export needs a snapshot: use VOLUME@SNAPSHOT")
	}
	if err := a.opt.Volumes.Refresh(); err != nil {
		return err
	}
	d, err := a.openDiff(ctx, of, snapshot, since)
	if err != nil {
		return err
	}
	var dataBytes int64
	err = d.eachPage(ctx, func(ranges []api.ChangedRange) error {
		for _, r := range ranges {
			if !r.Zero {
				dataBytes += r.Length
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return a.withSnapshot(meter.WithJob(ctx, meter.Export), of, d.first.To, func(what *catalog.Volume, from snapshotImage) error {
		changes := diskimage.Changes{Size: from.size, DataBytes: dataBytes, Each: func(ctx context.Context, emit func(diskimage.Change) error) error {
			ctx = meter.WithJob(ctx, meter.Export)
			return d.eachPage(ctx, func(ranges []api.ChangedRange) error { return readChanges(ctx, from.blocks, ranges, emit) })
		}}
		report, finish := a.opt.Fleet.Operations.StartPhased("export", what)
		report("", 0, dataBytes)
		err := read(changes.WithProgress(func(done int64) { report("", done, dataBytes) }))
		finish(err)
		return err
	})
}

// pagedDiff is the changes between two snapshots. It holds only their first page.
type pagedDiff struct {
	first api.SnapshotDiff
	page  func(ctx context.Context, offset int64) (api.SnapshotDiff, error)
}

// openDiff resolves the names once, so that a snapshot that is retaken meanwhile cannot mix in.
func (a *Service) openDiff(ctx context.Context, name, snapshot, since string) (d pagedDiff, err error) {
	v, err := a.exportable(name)
	if err != nil {
		return d, err
	}
	to, err := fleet.AskWith(ctx, a.opt.Fleet, v.ID, fleet.Repeatable, fleet.Node.Snapshot, snapshot)
	if err != nil {
		return d, err
	}
	from, err := fleet.AskWith(ctx, a.opt.Fleet, v.ID, fleet.Repeatable, fleet.Node.Snapshot, since)
	if err == nil {
		err = api.CheckSince(to, from)
	}
	if err == nil {
		_, err = a.opt.Snapshots.ResolveLUN(ctx, "", name, to.UUID) // waits for the upload
	}
	if err != nil {
		return d, err
	}
	d.page = func(ctx context.Context, offset int64) (api.SnapshotDiff, error) {
		return fleet.Ask(ctx, a.opt.Fleet, v.ID, fleet.Transfer, func(n fleet.Node, ctx context.Context, volume string) (api.SnapshotDiff, error) {
			return n.DiffSnapshots(ctx, volume, from.UUID, to.UUID, offset)
		})
	}
	d.first, err = d.page(ctx, 0)
	return d, err
}

func (d pagedDiff) eachPage(ctx context.Context, visit func([]api.ChangedRange) error) (err error) {
	for page := d.first; err == nil; page, err = d.page(ctx, page.NextOffset) {
		if err := visit(page.Ranges); err != nil || page.NextOffset == 0 {
			return err
		}
	}
	return err
}

func readChanges(ctx context.Context, from volume.SnapshotBlocks, ranges []api.ChangedRange, emit func(diskimage.Change) error) error {
	for _, r := range ranges {
		if !r.Zero {
			continue
		}
		if err := emit(diskimage.Change{Offset: r.Offset, Length: r.Length}); err != nil {
			return err
		}
	}
	data := func(yield func(off, n int64) bool) {
		for _, r := range ranges {
			if !r.Zero && !yield(r.Offset, r.Length) {
				return
			}
		}
	}
	return from.ReadRanges(ctx, data, func(off int64, data []byte) error {
		return emit(diskimage.Change{Offset: off, Length: int64(len(data)), Data: data})
	})
}
