package cache

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// ErrReadOnly is returned for any change to the volume of a SnapshotReader.
var ErrReadOnly = errors.New("cache: a snapshot is read-only")

// SnapshotReader reads a snapshot through the read cache. It does not keep the snapshot alive: after
// that is deleted and collected, reads fail with ErrUnreadable. Safe for concurrent use.
type SnapshotReader struct {
	v        *Volume // a clone without journal records, log or pin
	snapshot volumelog.Snapshot
	closed   sync.Once
}

// OpenSnapshot opens an uploaded snapshot, given by name or UUID. It only reads from the bucket, so
// it works on any node or site, and does not disturb the volume's owner.
func (e *Engine) OpenSnapshot(ctx context.Context, bucket objectstore.Bucket, volume uuid.UUID, name string) (*SnapshotReader, error) {
	return e.openSnapshot(ctx, bucket, volume, name, false)
}

// OpenSnapshotIsolated is OpenSnapshot for a reader that uses only the cached data that it fetched
// itself. A successful read proves that this bucket held the data after the call.
func (e *Engine) OpenSnapshotIsolated(ctx context.Context, bucket objectstore.Bucket, volume uuid.UUID, name string) (*SnapshotReader, error) {
	return e.openSnapshot(ctx, bucket, volume, name, true)
}

func (e *Engine) openSnapshot(ctx context.Context, bucket objectstore.Bucket, volume uuid.UUID, name string, isolated bool) (*SnapshotReader, error) {
	keys := volumelog.NewKeys(volume, e.opt.MasterKeys, false)
	if err := keys.Load(ctx, bucket); err != nil {
		return nil, err
	}
	table, damage := e.ownersTable(bucket, volume, name), error(nil)
	if table == nil || isolated {
		table, damage = volumelog.ReadSnapshotTable(ctx, bucket, volume, keys)
	}
	s, err := table.Find(name)
	if damage != nil && (err != nil || !errors.Is(damage, objectstore.ErrCorrupt)) { // later damage does not affect it
		return nil, damage
	}
	if err != nil {
		return nil, err
	}
	m, err := volumelog.ReadSnapshot(ctx, bucket, volume, s, keys)
	if err != nil {
		return nil, err
	}
	r, err := e.newReader(VolumeConfig{Name: m.Name + "@" + s.Name, SizeBytes: int64(m.SizeBytes), BlockSize: int32(m.BlockSize), Policy: DefaultPolicy, Bucket: bucket})
	if err != nil {
		return nil, err
	}
	r.snapshot, r.v.home.Keys = s, keys
	if isolated {
		r.v.tier.Isolate()
	}
	r.v.tier.SetAncestors(table.Derive(volume, m.Name, s))
	if err := r.load(ctx, m); err != nil {
		r.Close()
		return nil, fmt.Errorf("cannot load snapshot %q: %w", s.Name, err)
	}
	return r, nil
}

// ownersTable returns the uploaded snapshots of a volume that this node serves, if one of them has the
// UUID id. Without it, a reader downloads the headers of the log since the last checkpoint.
func (e *Engine) ownersTable(bucket objectstore.Bucket, volume uuid.UUID, id string) *volumelog.SnapshotTable {
	v := e.running(volume)
	if v == nil || v.serving() != nil || v.home.Bucket.URL() != bucket.URL() {
		return nil
	}
	table := v.storedTable()
	if s, err := table.Find(id); err != nil || s.ID.String() != id {
		return nil
	}
	return table
}

// newReader gives a reader the first free one of a fixed series of UUIDs, so that the maps which a
// crash leaves in the local store do not accumulate.
func (e *Engine) newReader(cfg VolumeConfig) (*SnapshotReader, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return nil, ErrClosed
	}
	for slot := 0; cfg.ID == uuid.Nil || e.readers[cfg.ID] != nil; slot++ {
		cfg.ID = uuid.NewSHA1(uuid.Nil, []byte("snapshot reader "+strconv.Itoa(slot)))
	}
	v, err := e.newVolume(cfg)
	if err != nil {
		return nil, err
	}
	v.snaps.readOnly = true
	e.readers[v.id] = v
	return &SnapshotReader{v: v}, nil
}

func (r *SnapshotReader) load(ctx context.Context, m *volumelog.Manifest) error {
	v := r.v
	if err := v.openHome(); err != nil {
		return err
	}
	if v.tier.Isolated() && v.home.Shares(m) { // the node's copies of its layers prove nothing
		if err := volumelog.ReadCheckpoint(ctx, v.home.Bucket, m, func(volumelog.Entry) error { return nil }); err != nil {
			return err
		}
	}
	v.ownedBy(m.Writer.Node, m.Position.Epoch, m.Generation)
	if err := v.home.LoadSnapshot(ctx, m, func() { v.tier.Reset(m) }); err != nil {
		return err
	}
	return v.serve()
}

// Snapshot describes the snapshot.
func (r *SnapshotReader) Snapshot() volumelog.Snapshot { return r.snapshot }

// BlockSize returns the size of a logical block.
func (r *SnapshotReader) BlockSize() int32 { return int32(r.v.home.Attributes(0).BlockSize) }

// Read is Volume.Read.
func (r *SnapshotReader) Read(ctx context.Context, off, n int64) (*Borrowed, error) {
	return r.v.Read(ctx, off, n)
}

// Mapped is Volume.Mapped.
func (r *SnapshotReader) Mapped(ctx context.Context, off, maxBytes int64) (mapped bool, n int64, err error) {
	return r.v.Mapped(ctx, off, maxBytes)
}

// Volume returns the snapshot as a volume for the data path, whose writes fail with ErrReadOnly.
// Its ID is local to this engine, and Engine.Volumes does not list it.
func (r *SnapshotReader) Volume() *Volume { return r.v }

// Close frees the reader's map. It is idempotent.
func (r *SnapshotReader) Close() {
	r.closed.Do(func() {
		v, e := r.v, r.v.e
		v.close()
		if v.tier.Isolated() {
			v.tier.Drop()
		}
		if v.home.Map != nil && e.ctx.Err() == nil {
			if err := v.home.DropMap(); err != nil {
				v.log.Warn("cannot delete the map of a closed snapshot", "err", err)
			}
		}
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.readers, v.id)
	})
}
