package cache

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// home owns the bucket side of a volume: the home map, its position in the object log, the log's
// writer, and the checkpoints of the map. It knows nothing of the journal or of commands. Destage,
// followers, collection and snapshots change it through its methods alone.
//
// Lock order: home.checkpointing, destager.landing, home.apply, Volume.mu, destager.mu, home.mu.
// Only home.checkpointing is held across requests to the bucket.
type home struct {
	*homemap.Map // for lookups
	host         homeHost

	writer      atomic.Pointer[volumelog.Writer] // nil unless this node has opened its epoch
	uploads     pausable                         // runs all background work on the bucket
	reload      atomic.Pointer[reload]           // the latest one; nil if there was none
	objectBytes atomic.Int64
	counters    bucketCounters

	checkpointing turnstile // held while a checkpoint is written to the bucket

	apply   sync.Mutex // orders changes of the map
	partial error      // guarded by apply: why the map holds only part of the next object
	saved   homeMeta   // guarded by apply once the volume runs: what the local store holds

	mu   sync.Mutex
	at   homeMeta // what the map in memory holds; changed under both apply and mu
	tail logTail  // guarded by mu
}

// homeHost is the journal side of a volume. Its methods are called with home.apply held.
type homeHost interface {
	ID() uuid.UUID
	// stamp adds the host's state to a map that is being saved.
	stamp(*homeMeta)
	// passed reports that the bucket and the map hold everything up to an LSN.
	passed(LSN)
	// homeDamaged reports that the local store is corrupt, and returns the error to pass on.
	homeDamaged(error) error
}

// homeMeta is kept with each checkpoint of a home map.
type homeMeta struct {
	Epoch       uint64             `json:"epoch"`      // the highest epoch that was started
	Generation  uint64             `json:"generation"` // of the volume
	Position    volumelog.Position `json:"position"`   // the last object that the map holds
	LSN         LSN                `json:"lsn"`        // and its last LSN
	Time        time.Time          `json:"time"`       // when that LSN reached the object store
	Size        int64              `json:"size"`       // of the volume as of that LSN, in bytes
	Incarnation uuid.UUID          `json:"incarnation"`
	ObjectBytes int64              `json:"object_bytes"`
	Loading     bool               `json:"loading,omitempty"`   // the map is incomplete: a checkpoint is being loaded
	Lost        bool               `json:"lost,omitempty"`      // acknowledged writes were lost, and no flush has said so yet
	Owner       uuid.UUID          `json:"owner,omitzero"`      // node that began the newest epoch of a volume that several hold
	Journaled   LSN                `json:"journaled,omitempty"` // the journal had synced up to here
	Lineage     []epochWriter      `json:"lineage,omitempty"`   // identifies the versions in the read cache
	Settings    string             `json:"settings,omitempty"`  // summary of the settings record in the bucket

	Snapshots *volumelog.SnapshotTable `json:"snapshots,omitempty"` // as of LSN
}

// fits reports whether a home map belongs to a journal: else nothing in it is known to be right.
func (m *homeMeta) fits(journal uuid.UUID) bool {
	return m.Epoch != 0 && !m.Loading && m.Incarnation == journal
}

// logged is a data object of the log.
type logged struct {
	header  *volumelog.Header
	extents []extent.Extent // the header's, in the map's form
}

func newLogged(h *volumelog.Header) (o logged, err error) {
	o = logged{h, make([]extent.Extent, len(h.Extents))}
	for i, x := range h.Extents {
		if o.extents[i], err = homeExtent(h.Location(x), x); err != nil {
			return logged{}, err
		}
	}
	return o, nil
}

func (o logged) applyTo(m *homemap.Map) error {
	if o.header.Sources == nil {
		return m.Insert(o.extents...)
	}
	moves := make([]homemap.Move, len(o.extents))
	for i, x := range o.extents {
		source, err := homeExtent(o.header.Sources[i], o.header.Extents[i])
		if err != nil {
			return err
		}
		moves[i] = homemap.Move{Extent: x, From: source.Loc}
	}
	return m.Relocate(moves...)
}

// open opens the map as it was last saved. A damaged map is dropped and opens empty.
func (h *home) open(store homemap.Store, id uuid.UUID, opt homemap.Options, log *slog.Logger) error {
	m, err := homemap.Open(store, id, opt)
	if errors.Is(err, homemap.ErrDamaged) {
		log.Error("the home map is damaged; it is rebuilt from the bucket", "err", err)
		if err := store.Drop(id); err != nil {
			return fmt.Errorf("damaged home map of volume %s: %w", id, err)
		}
		m, err = homemap.Open(store, id, opt)
	}
	if err != nil {
		return fmt.Errorf("home map of volume %s: %w", id, err)
	}
	h.Map = m
	if c, ok := m.Position(); ok {
		if err := json.Unmarshal(c.Blob, &h.saved); err != nil {
			log.Error("the home map's state cannot be read; it is rebuilt from the bucket", "err", err)
			h.saved = homeMeta{}
		}
	}
	h.setLocked(h.saved)
	h.objectBytes.Store(h.saved.ObjectBytes)
	return nil
}

// close waits for a running checkpoint, and frees the map's memory.
func (h *home) close(ctx context.Context) error { return h.checkpointing.do(ctx, h.Close) }

// position returns what the map holds.
func (h *home) position() homeMeta {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.at
}

// setLocked publishes a new position, and releases waiting lookups if a reload has caught up.
// Like the other Locked methods of home, it needs apply.
func (h *home) setLocked(at homeMeta) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.at = at
	if r := h.reload.Load(); r.running() && !at.Loading && at.LSN >= r.floor {
		close(r.done)
	}
}

// setSize corrects the size of the volume as of the map's position.
func (h *home) setSize(size int64) {
	h.apply.Lock()
	defer h.apply.Unlock()
	at := h.at
	at.Size = size
	h.setLocked(at)
}

// setSnapshots corrects the snapshot table as of the map's position.
func (h *home) setSnapshots(t *volumelog.SnapshotTable) {
	h.apply.Lock()
	defer h.apply.Unlock()
	at := h.at
	at.Snapshots = t
	h.setLocked(at)
}

// clear makes the map that of an empty volume.
func (h *home) clear(size int64) error {
	h.apply.Lock()
	defer h.apply.Unlock()
	return h.clearLocked(homeMeta{Size: size})
}

func (h *home) clearLocked(at homeMeta) error {
	h.saved, h.partial = homeMeta{}, nil
	h.setLocked(at)
	h.objectBytes.Store(0)
	return h.Reset()
}

// append applies the next object of the log. It may be repeated after an error.
func (h *home) append(o logged) error {
	h.apply.Lock()
	defer h.apply.Unlock()
	if h.partial = o.applyTo(h.Map); h.partial != nil {
		return h.partial
	}
	h.objectBytes.Add(o.header.ObjectBytes())
	h.mu.Lock()
	h.tail.add(o.header.ObjectBytes()) // before the watermark moves, so that a drain sees it
	h.mu.Unlock()
	at := h.at
	at.Position = volumelog.Position{Epoch: o.header.Epoch, Seq: o.header.Seq + 1}
	at.LSN, at.Time, at.Size = LSN(o.header.LastLSN), o.header.Time, max(at.Size, int64(o.header.SizeBytes))
	at.Snapshots = cmp.Or(o.header.Snapshots, at.Snapshots)
	h.setLocked(at)
	h.host.passed(at.LSN)
	return nil
}

// advance moves to a position at which the log has the map's present content.
func (h *home) advance(pos volumelog.Position, lsn LSN, t time.Time) {
	h.apply.Lock()
	defer h.apply.Unlock()
	at := h.at
	at.Position, at.LSN, at.Time = pos, lsn, t
	h.setLocked(at)
	h.host.passed(lsn)
}

// attached takes the writer of a new epoch, which begins tail objects after the newest checkpoint.
func (h *home) attached(w *volumelog.Writer, state volumelog.State, tail int) {
	h.mu.Lock()
	h.tail = logTail{objects: tail}
	h.mu.Unlock()
	h.advance(state.Position, LSN(state.LSN), state.Time)
	h.writer.Store(w)
}

// detach gives up the writer at the end of an ownership term.
func (h *home) detach() { h.writer.Store(nil) }

// save makes the map and its position durable in the local store.
func (h *home) save(ctx context.Context) error {
	h.apply.Lock()
	defer h.apply.Unlock()
	return h.saveLocked(ctx)
}

// saveUnless saves the map unless its saved state is sufficient, and reports whether it is now.
func (h *home) saveUnless(ctx context.Context, sufficient func(saved homeMeta) bool) (ok bool, err error) {
	h.apply.Lock()
	defer h.apply.Unlock()
	if !sufficient(h.saved) {
		err = h.saveLocked(ctx)
	}
	return sufficient(h.saved), err
}

func (h *home) saveLocked(ctx context.Context) error {
	meta := h.at
	meta.ObjectBytes = h.objectBytes.Load()
	h.host.stamp(&meta)
	b, err := json.Marshal(meta)
	if err != nil {
		return err
	}
	at := homemap.Position{Epoch: meta.Position.Epoch, Seq: meta.Position.Seq, LSN: uint64(meta.LSN)}
	err = h.Checkpoint(ctx, homemap.Checkpoint{Position: at, Blob: b})
	if errors.Is(err, homemap.ErrDamaged) {
		err = h.host.homeDamaged(err)
	}
	if err != nil {
		return fmt.Errorf("checkpoint of the home map of volume %s: %w", h.host.ID(), err)
	}
	h.saved = meta
	if !h.reload.Load().running() {
		h.UseReserve(false)
	}
	return nil
}

// snapshot saves the map, if the disk has room, and returns a frozen view of it, which the caller
// closes. It returns ErrOpening while the map is incomplete.
func (h *home) snapshot(ctx context.Context) (*homemap.Snapshot, homeMeta, error) {
	h.apply.Lock()
	defer h.apply.Unlock()
	if h.at.Loading || h.reload.Load().running() {
		return nil, h.at, ErrOpening
	}
	if h.partial != nil {
		return nil, h.at, h.partial
	}
	view := h.Snapshot
	if err := h.saveLocked(ctx); errors.Is(err, homemap.ErrNoSpace) {
		view = h.SnapshotUnsaved
	} else if err != nil {
		return nil, h.at, err
	}
	snap, err := view()
	return snap, h.at, err
}
