package volumelog

import (
	"context"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/layers"
)

// Types of layered maps. Package [layers] documents them.
type (
	Change      = layers.Change
	LayerStats  = layers.LayerStats
	LayerFiles  = layers.LayerFiles
	LayerFile   = layers.LayerFile
	LayerStore  = layers.LayerStore
	MapChecker  = layers.MapChecker
	Stack       = layers.Stack
	ObjectUsage = layers.ObjectUsage
)

// MaxPlainEntries is about how many entries a map can have below format level 5.
const MaxPlainEntries = layers.MaxPlainEntries

// Errors of layered maps. Package [layers] documents them.
var (
	ErrMapTooLarge = layers.ErrMapTooLarge
	ErrNotLocal    = layers.ErrNotLocal
)

// ReadCheckpoint yields the entries of m in ascending order of offset, each verified.
// Errors of yield are returned as they are. A part that is not there is
// objectstore.ErrNotFound: the checkpoint was deleted, because there are newer ones.
func ReadCheckpoint(ctx context.Context, b objectstore.Bucket, m *Manifest, yield func(Entry) error) error {
	return layers.ReadCheckpoint(ctx, b, m, yield)
}

// Diff yields the changes between two manifests of one volume in ascending order, with adjacent
// ones merged. A nil from is the empty volume. Data counts as unchanged if it comes from the same
// write, wherever it is stored. Errors of yield are returned as they are.
func Diff(ctx context.Context, b objectstore.Bucket, from, to *Manifest, yield func(Change) error) error {
	return layers.Diff(ctx, b, from, to, yield)
}

// NewLayerStore returns a store that caches up to memoryBytes of its files.
func NewLayerStore(files LayerFiles, memoryBytes int64) *LayerStore {
	return layers.NewLayerStore(files, memoryBytes)
}

// ReadUsage returns the objects that m refers to, with the bytes of payload that it uses of each,
// before compression. In format 2 it has to read all entries.
func ReadUsage(ctx context.Context, b objectstore.Bucket, m *Manifest) (live map[Position]uint64, err error) {
	return layers.ReadUsage(ctx, b, m)
}
