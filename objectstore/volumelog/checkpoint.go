package volumelog

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// Checkpoint is what a caller says of the checkpoint that it writes.
type Checkpoint struct {
	// Position is where the log goes on: in this writer's epoch, behind the open object and not
	// beyond Stored.
	Position Position
	LSN      uint64    // of the last write before Position
	Time     time.Time // of LSN
}

// WriteCheckpoint writes a checkpoint of the volume as it was at exactly c.LSN: entries in ascending order of
// offset, not overlapping, all of them from objects before c.Position. The manifest
// is put last, so that an unfinished checkpoint is not seen. A position beyond what
// is known to be stored is refused with ErrInvalid. After an error it may be written anew.
func (w *Writer) WriteCheckpoint(ctx context.Context, c Checkpoint, entries iter.Seq2[Entry, error]) (*Manifest, error) {
	if w.Format() >= Format3 {
		return w.WriteMap(ctx, c, entries, MapOptions{})
	}
	if err := w.checkCheckpoint(c); err != nil {
		return nil, err
	}
	b := steady(w.b)
	m := w.newManifest(c)
	var part format.PartBuilder
	part.Reset()
	flush := func() error {
		if part.Entries == 0 {
			return nil
		}
		n := len(m.Parts)
		if n == MaxParts {
			return invalidf("checkpoint of more than %d parts", MaxParts)
		}
		m.Parts = append(m.Parts, part.Finish(m, n))
		m.Entries += uint64(part.Entries)
		if err := putOnce(ctx, b, format.PartKey(w.id, m.Position, m.Attempt, n), part.Buf); err != nil {
			return fmt.Errorf("volumelog: put part %d of checkpoint %v: %w", n, m.Position, err)
		}
		part.Reset()
		return nil
	}
	var end uint64
	for e, err := range entries {
		if err != nil {
			return nil, err
		}
		if err := format.ValidateEntry(m, &e, end); err != nil {
			return nil, err
		}
		end = e.Offset + e.Length
		part.Add(&e)
		if part.Entries == format.MaxPartEntries {
			if err := flush(); err != nil {
				return nil, err
			}
		}
	}
	if err := flush(); err != nil {
		return nil, err
	}
	return w.publish(ctx, m)
}

func (w *Writer) newManifest(c Checkpoint) *Manifest {
	return &Manifest{
		Volume: w.id, Position: c.Position, Generation: w.generation, Writer: w.writer,
		LSN: c.LSN, Time: c.Time, Attributes: w.Attributes(), Attempt: uuid.New(),
	}
}

// publish puts a manifest whose parts are stored, and returns the one that its key holds.
func (w *Writer) publish(ctx context.Context, m *Manifest) (*Manifest, error) {
	body, err := format.EncodeSigned(m, w.keys.loaded()[w.id])
	if err != nil {
		return nil, err
	}
	b, key := steady(w.b), m.Key()
	if err = putOnce(ctx, b, key, body); !errors.Is(err, errTaken) {
		if err != nil {
			return nil, fmt.Errorf("volumelog: put checkpoint %v: %w", m.Position, err)
		}
		return m, nil
	}
	// An earlier attempt of this writer arrived: it holds the same volume at the same
	// LSN, so it serves as well. Nobody else checkpoints in this epoch, but a predecessor may have
	// stored the same snapshot.
	there, err := readManifestAt(ctx, b, key, w.keys)
	if errors.Is(err, objectstore.ErrNotFound) {
		// Deleted since, because newer ones came.
		return nil, fmt.Errorf("%w: checkpoint %v was there: %w", objectstore.ErrUnknown, m.Position, err)
	}
	if err != nil {
		return nil, err
	}
	if !sameState(m, there) {
		return nil, w.fail(fmt.Errorf("%w: checkpoint %v is of %v at LSN %d", ErrConflict, m.Position, there.Writer, there.LSN))
	}
	return there, nil
}

// sameState reports whether two manifests with one key are attempts to store the same map.
func sameState(m *Manifest, other *Manifest) bool {
	return m.LSN == other.LSN && (m.Writer == other.Writer || m.Snapshot != uuid.Nil)
}

// NewestCheckpoint returns the manifest of the newest checkpoint of the volume, or
// nil if there is none. A damaged one is an error that Is objectstore.ErrCorrupt.
func NewestCheckpoint(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (*Manifest, error) {
	for {
		all, err := listCheckpoints(ctx, b, id, Position{})
		if err != nil || len(all) == 0 {
			return nil, err
		}
		m, err := readManifest(ctx, b, id, all[len(all)-1])
		if errors.Is(err, objectstore.ErrNotFound) {
			newer, lerr := listCheckpoints(ctx, b, id, all[len(all)-1])
			if lerr == nil && len(newer) > 0 {
				continue // deleted between the two requests, because two newer ones came
			}
		}
		return m, err
	}
}

// listCheckpoints returns the positions of the checkpoints that are newer than after, in ascending order. The newest of them is there.
func listCheckpoints(ctx context.Context, b objectstore.Bucket, id uuid.UUID, after Position) (all []Position, err error) {
	err = certain(func() error {
		if all, err = listCheckpointsOnce(ctx, b, id, after); err != nil || len(all) == 0 {
			return err
		}
		return request.Confirm(ctx, b, checkpointKey(id, all[len(all)-1]))
	})
	return all, err
}

func listCheckpointsOnce(ctx context.Context, b objectstore.Bucket, id uuid.UUID, after Position) ([]Position, error) {
	prefix := checkpointPrefix(id)
	from := ""
	if !after.IsZero() {
		from = checkpointKey(id, after)
	}
	var all []Position
	for {
		infos, err := b.List(ctx, prefix, from, request.ListMax)
		if err != nil {
			return nil, about("list", prefix, err)
		}
		for _, info := range infos {
			from = info.Key
			if p, ok := parsePosition(strings.TrimPrefix(info.Key, prefix)); ok {
				all = append(all, p)
			}
		}
		if len(infos) < request.ListMax {
			return all, nil
		}
	}
}

// readManifest reads a checkpoint's manifest without authenticating it.
func readManifest(ctx context.Context, b objectstore.Bucket, id uuid.UUID, p Position) (*Manifest, error) {
	return readManifestAt(ctx, b, checkpointKey(id, p), nil)
}

func readManifestAt(ctx context.Context, b objectstore.Bucket, key string, keys *Keys) (m *Manifest, err error) {
	err = certain(func() error {
		m, err = readManifestOnce(ctx, b, key)
		return err
	})
	if err == nil {
		err = keys.authenticateManifest(ctx, b, m)
	}
	if err != nil {
		return nil, err
	}
	return m, nil
}

func readManifestOnce(ctx context.Context, b objectstore.Bucket, key string) (*Manifest, error) {
	body, err := b.Get(ctx, key, MaxHeader)
	if errors.Is(err, objectstore.ErrTooLarge) {
		err = corruptf("larger than %d bytes", MaxHeader)
	}
	if err != nil {
		return nil, about("read", key, err)
	}
	m, err := DecodeManifest(body)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	if m.Key() != key {
		return nil, corruptf("%s is of volume %v, position %v", key, m.Volume, m.Position)
	}
	return m, nil
}

// ListCheckpoints returns the positions of the volume's checkpoints, oldest first.
func ListCheckpoints(ctx context.Context, b objectstore.Bucket, id uuid.UUID) ([]Position, error) {
	return listCheckpoints(ctx, steady(b), id, Position{})
}

// ListSnapshotManifests returns the positions of the snapshot manifests in the bucket, including
// those of deleted snapshots that are not collected yet.
func ListSnapshotManifests(ctx context.Context, b objectstore.Bucket, id uuid.UUID) ([]Position, error) {
	return listPositions(ctx, steady(b), format.SnapshotPrefix(id), "", "")
}
