// Package images imports and exports disk images.
package images

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/admin/snapshots"
	"github.com/isergate/isergate/gateway/internal/admin/volumes"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore/backoff"
)

// Options of a Service.
type Options struct {
	*base.Node
	VolumeVerbs *volumes.Service
	Snapshots   *snapshots.Service
}

// Service holds the verbs.
type Service struct {
	opt      Options
	spooling atomic.Int64 // bytes of the qcow2 images being received
	awaited  sync.Map     // by pass: the function that ends an import whose data has not begun to arrive
}

// Init must precede all other calls.
func (a *Service) Init(o Options) { a.opt = o }

const (
	importDepth = 8        // writes in flight
	importGrain = 64 << 10 // smaller holes would fragment the map
)

// ImportImage implements api.ImageService.
func (a *Service) ImportImage(ctx context.Context, r api.ImportImage, image io.Reader) (_ api.Volume, err error) {
	defer func() {
		if errors.Is(err, diskimage.ErrInvalid) || errors.Is(err, diskimage.ErrInterrupted) {
			err = rules.Invalid("%w", err)
		}
	}()
	if err := a.opt.Volumes.Require(rules.ImageImport); err != nil {
		return api.Volume{}, err
	}
	if r.Format == diskimage.Delta || r.Pass != "" {
		return a.receivePass(ctx, r, image)
	}
	source, err := a.openImage(r, image)
	if err != nil {
		return api.Volume{}, err
	}
	if file, ok := source.(io.Closer); ok {
		defer file.Close()
	}
	sectorSize, source, err := diskimage.SectorSize(ctx, source)
	if err != nil {
		return api.Volume{}, err
	}
	if r.Volume, err = chooseBlockSize(r.Volume, sectorSize); err != nil {
		return api.Volume{}, err
	}
	create := r.Volume
	if create.SizeBytes, err = volumeSizeFor(r.Volume, source.Size()); err != nil {
		return api.Volume{}, err
	}
	if a.resumes(r) {
		begin := api.BeginImport{CreateVolume: r.Volume, Source: "an upload to the API"}
		if r.Format != diskimage.Sparse { // which may grow
			begin.SourceBytes = source.Size()
		}
		return a.importInPass(ctx, begin, source, image)
	}
	patch := settings.ForCreate(create)
	entry, err := a.opt.VolumeVerbs.NewEntry(ctx, create, patch, nil)
	if err != nil {
		return api.Volume{}, err
	}
	source, finish := a.trackImage("import", &entry, source)
	err = a.opt.Volumes.Import(ctx, entry, func() error { return a.fill(ctx, &entry, r.Volume, source, image) }, volumes.LabelAndMap(entry.ID, create))
	finish(err)
	if err != nil {
		return api.Volume{}, err
	}
	return a.opt.VolumeVerbs.FinishNew(ctx, entry.ID, patch)
}

// chooseBlockSize makes the block size that of the image's GPT, if it has one.
func chooseBlockSize(r api.CreateVolume, sectorSize int32) (api.CreateVolume, error) {
	switch {
	case sectorSize == 0:
	case r.BlockSize == 0:
		r.BlockSize = sectorSize
		if r.SizeBytes > 0 {
			r.SizeBytes = roundUp(r.SizeBytes, sectorSize)
		}
	case r.BlockSize != sectorSize:
		return r, rules.Invalid("the image's GPT is for %d-byte sectors, so hosts would see no partitions with a block size of %d: leave the block size out", sectorSize, r.BlockSize)
	}
	return r, nil
}

// volumeSizeFor returns the size of the volume that holds a disk.
func volumeSizeFor(r api.CreateVolume, disk int64) (int64, error) {
	switch {
	case disk > catalog.MaxVolumeBytes:
		return 0, rules.Invalid("the image holds a disk of at least %s, and the largest volume is %s", units.Size(disk), units.Size(catalog.MaxVolumeBytes))
	case r.SizeBytes == 0:
		return max(roundUp(disk, max(r.BlockSize, 512)), catalog.MinVolumeBytes), nil
	case r.SizeBytes < disk:
		return 0, rules.Invalid("the image needs %s or more: choose at least that size, or leave the size out", units.Size(disk))
	}
	return r.SizeBytes, nil
}

func roundUp(size int64, block int32) int64 {
	return (size + int64(block) - 1) / int64(block) * int64(block)
}

func (a *Service) openImage(r api.ImportImage, image io.Reader) (_ diskimage.Source, err error) {
	if r.Format == diskimage.Sparse {
		return diskimage.ReadSparse(image)
	}
	if r.Length <= 0 {
		return nil, rules.Invalid("the image is empty, or the request has no Content-Length")
	}
	buffered := bufio.NewReader(image)
	if r.Format == "" {
		head, _ := buffered.Peek(diskimage.ProbeBytes) // a later read fails again
		if r.Format, err = diskimage.Detect(head); err != nil {
			return nil, err
		} else if r.Format == diskimage.Raw {
			return diskimage.ReadDetectedRaw(buffered, r.Length)
		}
	}
	switch r.Format {
	case diskimage.Raw:
		return diskimage.ReadRaw(buffered, r.Length), nil
	case diskimage.Qcow2:
		return a.spool(buffered, r.Length)
	}
	return nil, rules.Invalid("unknown format %q: use raw, qcow2 or sparse", r.Format)
}

// spool keeps a qcow2 image, which cannot be read in order, in a file without a name.
func (a *Service) spool(image io.Reader, length int64) (diskimage.Source, error) {
	defer a.spooling.Add(-length)
	wanted := a.spooling.Add(length)
	var fs unix.Statfs_t
	if err := unix.Statfs(a.opt.Config.DataDir, &fs); err != nil {
		return nil, err
	}
	if uint64(wanted) > fs.Bavail*uint64(fs.Bsize)/2 {
		return nil, rules.Conflict(`the image needs more than half of the data directory's free space: use "isergate volume import", which needs none`).Because(api.ReasonLimitReached)
	}
	f, err := os.CreateTemp(a.opt.Config.DataDir, "image-")
	if err != nil {
		return nil, err
	}
	if err = os.Remove(f.Name()); err == nil {
		_, err = io.CopyN(f, image, length)
	}
	if err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("cannot receive the image: %w", err)
	}
	return diskimage.Open(f, diskimage.Options{Format: diskimage.Qcow2})
}

// fill writes a disk, read from a request's body, to a new volume and waits for its upload. The
// volume grows with a streamed disk, unless the request has a size.
func (a *Service) fill(ctx context.Context, entry *catalog.Volume, r api.CreateVolume, source diskimage.Source, body io.Reader) error {
	id, size := entry.ID.String(), entry.SizeBytes
	before, err := fleet.AskWith(ctx, a.opt.Fleet, entry.ID, fleet.Transfer, fleet.Node.WaitVolume, api.WaitVolume{Level: "object"})
	if err != nil {
		return err
	}
	writes, writing := errgroup.WithContext(ctx)
	writes.SetLimit(importDepth)
	write := func(c diskimage.Chunk) error {
		return a.opt.Fleet.AtOwner(writing, entry.ID, fleet.Transfer, func(ctx context.Context, n fleet.Node) error { return n.WriteChunk(ctx, id, c) })
	}
	err = diskimage.Each(writing, source, func(c diskimage.Chunk) (err error) {
		if source.Size() > size {
			if size, err = volumeSizeFor(r, source.Size()); err == nil {
				err = write(diskimage.Chunk{Offset: size})
			}
			if err != nil {
				return err
			}
		}
		for part := range c.NonZero(importGrain) {
			writes.Go(func() error { return write(part) })
		}
		return nil
	})
	if err = cmp.Or(err, writes.Wait()); err != nil {
		return err
	}
	if n, _ := io.CopyN(io.Discard, body, 1); n > 0 { // at its end, ctx begins to notice a lost client
		return rules.Invalid("the request continues after the end of the image")
	}
	after, err := fleet.AskWith(ctx, a.opt.Fleet, entry.ID, fleet.Transfer, fleet.Node.WaitVolume, api.WaitVolume{Level: "object"})
	if err == nil && after.Generation != before.Generation {
		err = api.Errorf(api.CodeUnavailable, "a failover lost part of the image: import it again")
	}
	return err
}

func (a *Service) trackImage(kind string, v *catalog.Volume, source diskimage.Source) (_ diskimage.Source, finish func(error)) {
	report, finish := a.opt.Fleet.Operations.StartPhased(kind, v)
	report("", 0, source.Size())
	return diskimage.WithProgress(source, func(done int64) { report("", done, source.Size()) }), finish
}

// ExportImage implements api.ImageService.
func (a *Service) ExportImage(ctx context.Context, name string, read func(diskimage.Source) error) error {
	return a.export(ctx, name, func(what *catalog.Volume, from image) error {
		source, finish := a.trackImage("export", what, from)
		err := read(source)
		finish(err)
		return err
	})
}

func (a *Service) export(ctx context.Context, name string, read func(*catalog.Volume, image) error) error {
	if err := a.opt.Volumes.Refresh(); err != nil { // the volume may just have grown
		return err
	}
	if of, snapshot, found := strings.Cut(name, "@"); found {
		return a.withSnapshot(ctx, of, snapshot, func(what *catalog.Volume, from snapshotImage) error { return read(what, from) })
	}
	v, err := a.exportable(name)
	if err != nil {
		return err
	}
	g := v.Medium().Geometry()
	return read(v.Entry(), exported{a.opt.Fleet, v.ID, int64(g.Blocks) * int64(g.BlockSize)})
}

func (a *Service) exportable(name string) (*volume.Volume, error) {
	v, err := a.opt.VolumeByName(name)
	if err != nil {
		return nil, err
	}
	return v, rules.Allow(v.Entry(), rules.Read)
}

type exported struct {
	fleet  *fleet.Fleet
	volume uuid.UUID
	size   int64
}

func (e exported) Size() int64 { return e.size }

func (e exported) Next(ctx context.Context, off int64) (diskimage.Chunk, error) {
	c, err := fleet.AskWith(ctx, e.fleet, e.volume, fleet.Transfer, fleet.Node.ReadChunk, off)
	c.Offset = min(c.Offset, e.size) // the volume may grow meanwhile
	c.Data = c.Data[:min(int64(len(c.Data)), e.size-c.Offset)]
	return c, err
}

// withSnapshot reads the snapshot on this node, so a failover does not affect it.
func (a *Service) withSnapshot(ctx context.Context, name, snapshot string, read func(*catalog.Volume, snapshotImage) error) error {
	lun, err := a.opt.Snapshots.ResolveLUN(ctx, "", name, snapshot)
	if err != nil {
		return err
	}
	blocks, release, err := a.opt.Volumes.OpenSnapshot(ctx, lun)
	if err != nil {
		return base.ExplainSnapshot(name, err)
	}
	defer release()
	state := a.opt.Catalog.State()
	what := &catalog.Volume{ID: lun.Volume, Name: rules.DescribeLUN(&state, lun).Disk()}
	return read(what, snapshotImage{blocks, lun.Snapshot.SizeBytes})
}

type snapshotImage struct {
	blocks volume.SnapshotBlocks
	size   int64
}

func (s snapshotImage) Size() int64 { return s.size }

func (s snapshotImage) Next(ctx context.Context, off int64) (diskimage.Chunk, error) {
	for pause := backoff.New(10*time.Millisecond, time.Second); ; {
		if c, err := volume.ReadChunk(ctx, s.blocks, off); api.CodeOf(err) != api.CodeTimeout || pause.Wait(ctx) != nil {
			return c, err
		}
	}
}

// ReadChunk implements api.ChunkService.
func (a *Service) ReadChunk(ctx context.Context, name string, off int64) (diskimage.Chunk, error) {
	v, err := a.opt.VolumeByName(name)
	if err == nil && !rules.AwaitsCommit(v.Entry()) { // see shrink
		err = rules.Allow(v.Entry(), rules.Read)
	}
	if err != nil {
		return diskimage.Chunk{}, err
	}
	return volume.ReadChunk(ctx, v.Medium(), off)
}

// WriteChunk implements api.ChunkService.
func (a *Service) WriteChunk(ctx context.Context, name string, c diskimage.Chunk) error {
	v, err := a.opt.VolumeByName(name)
	if err != nil {
		return err
	}
	return v.WriteChunk(ctx, c)
}
