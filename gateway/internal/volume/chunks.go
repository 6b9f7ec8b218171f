package volume

import (
	"bytes"
	"context"
	"errors"
	"iter"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/iser/scsi"
)

// Blocks is the part of scsi.Medium that an export reads.
type Blocks interface {
	Geometry() scsi.Geometry
	Mapped(ctx context.Context, lba, max uint64) (mapped bool, blocks uint64, err error)
	Read(ctx context.Context, e scsi.Extent) (scsi.Borrowed, error)
}

// SnapshotBlocks is a snapshot that an export reads.
type SnapshotBlocks interface {
	Blocks
	ReadPieces(ctx context.Context, off int64, emit func(diskimage.Chunk) error) (end int64, err error)
	// ReadRanges is cache.SnapshotReader.ReadRanges.
	ReadRanges(ctx context.Context, ranges iter.Seq2[int64, int64], emit func(off int64, data []byte) error) error
}

// ReadRanges implements SnapshotBlocks.
func (u *snapshotUnit) ReadRanges(ctx context.Context, ranges iter.Seq2[int64, int64], emit func(off int64, data []byte) error) error {
	r, err := u.open(ctx)
	if err != nil {
		return err
	}
	return r.ReadRanges(ctx, ranges, emit)
}

// ReadPieces implements SnapshotBlocks.
func (u *snapshotUnit) ReadPieces(ctx context.Context, off int64, emit func(diskimage.Chunk) error) (int64, error) {
	r, err := u.open(ctx)
	if err != nil {
		return 0, err
	}
	return ReadPieces(ctx, r.Volume(), off, emit)
}

// ReadPieces is api.PieceService.ReadPieces.
func ReadPieces(ctx context.Context, from *cache.Volume, off int64, emit func(diskimage.Chunk) error) (int64, error) {
	end, _, err := from.ReadScattered(ctx, off, func(off int64, data []byte) error { return emit(diskimage.Chunk{Offset: off, Data: data}) })
	if errors.Is(err, cache.ErrRange) {
		return 0, api.Errorf(api.CodeInvalid, "invalid offset %d", off)
	}
	return end, chunkError(err)
}

// ReadChunk is diskimage.Source.Next.
func ReadChunk(ctx context.Context, from Blocks, off int64) (diskimage.Chunk, error) {
	ctx = meter.WithJob(ctx, meter.Export)
	g := from.Geometry()
	block := uint64(g.BlockSize)
	lba := uint64(off) / block
	if lba >= g.Blocks || off%diskimage.Alignment != 0 {
		return diskimage.Chunk{}, api.Errorf(api.CodeInvalid, "invalid offset %d", off)
	}
	mapped, n, err := from.Mapped(ctx, lba, g.Blocks-lba)
	if hole := int64(n*block) &^ (diskimage.Alignment - 1); err != nil || !mapped && hole > 0 {
		return diskimage.Chunk{Offset: off + hole}, chunkError(err)
	}
	loan, err := from.Read(ctx, scsi.Extent{LBA: lba, Blocks: min(g.Blocks-lba, diskimage.MaxChunk/block)})
	if err != nil {
		return diskimage.Chunk{}, chunkError(err)
	}
	defer loan.Release()
	return diskimage.Chunk{Offset: off, Data: bytes.Join(loan.Buffers(), nil)}, nil
}

// WriteChunk writes a chunk of an import, padded with zeros to whole blocks. A chunk without
// data grows the volume to its offset.
func (v *Volume) WriteChunk(ctx context.Context, c diskimage.Chunk) error {
	if entry := v.Entry(); !entry.Importing() || entry.Import.Updatable {
		return api.Errorf(api.CodeConflict, "volume %s is not being imported", v.Name())
	}
	block, n := int64(v.blockSize), int64(len(c.Data))
	if c.Offset < 0 || c.Offset%block != 0 || c.Offset > catalog.MaxVolumeBytes || n > 0 && c.Offset > v.size.Load()-n {
		return api.Errorf(api.CodeInvalid, "invalid chunk of %d bytes at offset %d", n, c.Offset)
	}
	if n == 0 {
		return chunkError(v.extend(ctx, c.Offset))
	}
	landing, err := v.Medium().Reserve(ctx, scsi.Extent{LBA: uint64(c.Offset / block), Blocks: uint64((n + block - 1) / block)})
	if err != nil {
		return chunkError(err)
	}
	for _, b := range landing.Buffers() {
		copied := copy(b, c.Data)
		clear(b[copied:])
		c.Data = c.Data[copied:]
	}
	return chunkError(landing.Commit(ctx, false))
}

// extend is Resize without its event. It may be repeated after a failure at any step.
func (v *Volume) extend(ctx context.Context, size int64) error {
	engine, err := v.Served()
	if err == nil && size > v.size.Load() {
		err = engine.Resize(ctx, size)
	}
	if err == nil {
		_, err = v.set.Update(v.edit(func(entry *catalog.Volume) { entry.SizeBytes = max(entry.SizeBytes, size) }))
	}
	return err
}

// chunkError marks back-pressure with CodeTimeout, and what a failover may cure with CodeUnavailable.
func chunkError(err error) error {
	switch {
	case err == nil, errors.Is(err, scsi.ErrUnreadable), errors.Is(err, scsi.ErrLostWrites):
		return err
	case errors.Is(err, scsi.ErrBusy), errors.Is(err, scsi.ErrSpace):
		return api.Errorf(api.CodeTimeout, "%w", err)
	}
	return api.Errorf(api.CodeUnavailable, "%w", err)
}
