// Package home is the bucket side of a volume: the home map, its position in the object log, the
// log's writer, the keys and the checkpoints. It knows nothing of the journal. See DESIGN.md.
package home

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/internal/transfer"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Options are the same for all volumes of an engine.
type Options struct {
	Store             homemap.Store
	Pages             *homemap.PageCache
	Tables            *volumelog.TableCache
	MasterKeys        *volumelog.KeyRing
	CheckpointObjects int
	Headers           Headers
	Layers            *Layers // see OpenLayers
	PrivateExtents    int     // a larger map is shared, at format level 5
	// OnLocked, if set, is called whenever a volume has failed to load its key. It must not block.
	OnLocked func(bucket string, volume uuid.UUID)
}

// Link is what the volumes of one bucket share.
type Link struct {
	Gate        *work.Gate
	Requests    atomic.Int64      // that have ended, of all volumes
	Uploading   transfer.Activity // of the volumes' writes
	checkpoints work.Turnstile
	fills       work.Turnstile
}

// NewLink returns the link for one bucket.
func NewLink() *Link {
	return &Link{Gate: work.NewGate(), checkpoints: make(work.Turnstile, 1), fills: make(work.Turnstile, 2)}
}

// Host is the journal side of a volume. Its methods are called with the lock held that orders
// changes of the map. They may call At, but nothing that changes or saves the map.
type Host interface {
	// Stamp adds the host's state to a map that is being saved.
	Stamp(*Meta)
	// Passed reports that the bucket and the map hold everything up to an LSN.
	Passed(lsn uint64)
	// MapDamaged reports that the local store is corrupt, and returns the error to pass on.
	MapDamaged(error) error
}

// Home is the bucket side of one volume. Its methods may be called concurrently.
//
// Lock order: merging, checkpointing, apply, the host's locks, mu. Only the first two are held across
// requests to the bucket.
type Home struct {
	*Link
	Bucket   objectstore.Bucket // counts its requests in Counters
	Keys     *volumelog.Keys
	Uploads  work.Pausable // runs all background work on the bucket
	Counters Counters
	Map      *homemap.Map // the pages; nil before Open

	// ObjectBytes is the size of the objects that the map refers to. It counts every appended
	// object until collection measures it.
	ObjectBytes atomic.Int64

	env  *work.Env
	host Host
	opt  *Options

	attributes atomic.Pointer[volumelog.Attributes]
	ancestors  atomic.Pointer[volumelog.SnapshotTable] // nil unless the volume is a clone
	writer     atomic.Pointer[volumelog.Writer]
	chain      atomic.Pointer[volumelog.Chain] // of the writer
	usage      atomic.Pointer[volumelog.UsageCache]
	reload     atomic.Pointer[reload] // the latest one; nil if there was none
	keyError   atomic.Pointer[error]  // why the keys last failed to load

	base         atomic.Pointer[volumelog.Stack] // under the pages; changed under apply
	reportedLost atomic.Pointer[volumelog.Stack]
	released     atomic.Bool // see releaseLayers
	warnedOfSize atomic.Bool

	merging       work.Turnstile // held for a checkpoint and the merge before it
	checkpoint    jobs.Task      // one may be due
	checkpointing work.Turnstile // held while a checkpoint or a snapshot is written to the bucket

	apply   sync.Mutex          // orders changes of the map
	partial error               // guarded by apply: why the map holds only part of the next object
	packed  packedTable         // guarded by apply
	saved   Meta                // guarded by apply: what the local store holds
	loading *volumelog.Manifest // guarded by apply: the state of the latest load; may be nil

	// What a private map needs to become shared. Guarded by apply.
	discarded volumelog.Position // no object from here on had a discard
	applied   Applied

	mu     sync.Mutex
	at     Meta // what the map in memory holds; changed under both apply and mu
	tail   Tail // guarded by mu
	upkeep upkeep
}

// New returns a home without a map. The caller calls Describe and Open next.
func New(env *work.Env, host Host, opt *Options, link *Link, bucket objectstore.Bucket, keys *volumelog.Keys) *Home {
	h := &Home{Link: link, Keys: keys, env: env, host: host, opt: opt, merging: make(work.Turnstile, 1), checkpointing: make(work.Turnstile, 1)}
	h.Bucket = meter.ForVolume(bucket, env.ID, func(n meter.Counts) {
		h.Counters.countRequests(n)
		link.Requests.Add(1)
	})
	h.usage.Store(new(volumelog.UsageCache))
	return h
}

// Describe sets the name and the block size that objects and checkpoints carry.
func (h *Home) Describe(name string, blockSize int32) {
	h.attributes.Store(&volumelog.Attributes{Name: name, BlockSize: uint32(blockSize)})
}

// Attributes describes the volume at the given size.
func (h *Home) Attributes(size int64) volumelog.Attributes {
	a := *h.attributes.Load()
	a.SizeBytes = uint64(size)
	return a
}

// Writer returns the log's writer, or nil unless this node has opened its epoch.
func (h *Home) Writer() *volumelog.Writer { return h.writer.Load() }

// Open opens the map as it was last saved. A damaged map is dropped and opens empty.
func (h *Home) Open() (err error) {
	if h.Map, h.saved, err = openMap(h.opt, h.env.ID, h.env.Log); err != nil {
		return err
	}
	h.setLocked(h.saved)
	h.ObjectBytes.Store(h.saved.ObjectBytes)
	h.discarded = h.saved.Position
	if m := h.saved.Overlay.manifest; m != nil {
		h.base.Store(h.opt.Layers.store.Open(h.Bucket, m))
		h.opt.Layers.setSaved(h.env.ID, h.base.Load())
		h.tend()
	}
	return nil
}

// Saved returns the state of the map in the local store.
func (h *Home) Saved() Meta {
	h.apply.Lock()
	defer h.apply.Unlock()
	return h.saved
}

// Close waits for a running checkpoint, and frees the map's memory.
func (h *Home) Close(ctx context.Context) error { return h.checkpointing.Do(ctx, h.CloseMap) }

// CloseMap frees the map's memory. What was not saved is gone.
func (h *Home) CloseMap() error {
	defer h.releaseLayers()
	return h.Map.Close()
}

// DropMap closes the map and deletes it from the node.
func (h *Home) DropMap() error {
	h.releaseLayers()
	return h.Map.Drop()
}

// At returns what the map holds.
func (h *Home) At() Meta {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.at
}

// setLocked publishes a new position, and releases waiting lookups if a reload has caught up.
// Like the other Locked methods, it needs apply.
func (h *Home) setLocked(at Meta) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.at = at
	if r := h.reload.Load(); r.running() && !at.Loading && at.LSN >= r.floor {
		close(r.done)
	}
}

// SetSize corrects the size of the volume as of the map's position.
func (h *Home) SetSize(size int64) {
	h.apply.Lock()
	defer h.apply.Unlock()
	at := h.at
	at.Size = size
	h.setLocked(at)
}

// SetSnapshots corrects the snapshot table as of the map's position.
func (h *Home) SetSnapshots(t *volumelog.SnapshotTable) {
	h.apply.Lock()
	defer h.apply.Unlock()
	at := h.at
	at.Snapshots = t
	h.setLocked(at)
}

// Clear makes the map that of an empty volume.
func (h *Home) Clear(size int64) error {
	h.apply.Lock()
	defer h.apply.Unlock()
	return h.clearLocked(Meta{Size: size})
}

func (h *Home) clearLocked(at Meta) error {
	h.saved, h.partial, h.discarded, h.applied = Meta{}, nil, volumelog.Position{}, Applied{}
	h.base.Swap(nil).Release()
	h.setLocked(at)
	h.ObjectBytes.Store(0)
	return h.Map.Reset()
}

// Append applies the next object of the log. It may be repeated after an error. Calls must not overlap.
func (h *Home) Append(o Object) error {
	changes, err := h.changesOf(h.env.Ctx, o)
	if err != nil {
		return err
	}
	h.apply.Lock()
	defer h.apply.Unlock()
	if chain := h.chain.Load(); chain != nil {
		chain.Note(o.Header)
	}
	end := volumelog.Position{Epoch: o.Header.Epoch, Seq: o.Header.Seq + 1}
	if slices.ContainsFunc(changes, isZero) {
		if h.discarded = end; h.at.Overlay.shared() {
			changes = o.withHoles()
		}
	}
	if h.partial = h.Map.Insert(changes...); h.partial != nil {
		return h.partial
	}
	h.ObjectBytes.Add(o.Header.ObjectBytes())
	h.mu.Lock()
	look := h.lookSoonLocked(len(changes))
	h.tail.add(o.Header.ObjectBytes(), len(changes)) // before the watermark moves, so that a drain sees it
	h.mu.Unlock()
	at := h.at
	at.Position = end
	h.noteLocked(&at, Applied{o.Header.Writer.Nonce, end})
	at.LSN, at.Time, at.Size = o.Header.LastLSN, o.Header.Time, max(at.Size, int64(o.Header.SizeBytes))
	at.Snapshots = cmp.Or(o.Header.Snapshots, at.Snapshots)
	h.setLocked(at)
	h.host.Passed(at.LSN)
	if look {
		h.tend()
	}
	return nil
}

// noteLocked records in at whose objects the map holds.
func (h *Home) noteLocked(at *Meta, a Applied) {
	if h.applied = a; at.Overlay.shared() {
		at.Overlay.note(a)
	}
}

// Advance moves to a position at which the log has the map's present content.
func (h *Home) Advance(pos volumelog.Position, lsn uint64, t time.Time) {
	h.apply.Lock()
	defer h.apply.Unlock()
	at := h.at
	at.Position, at.LSN, at.Time = pos, lsn, t
	h.setLocked(at)
	h.host.Passed(lsn)
}

// Attached takes the writer of a new epoch, which begins tail objects after the newest checkpoint.
func (h *Home) Attached(w *volumelog.Writer, state volumelog.State, tail int) {
	h.mu.Lock()
	h.tail = Tail{objects: tail}
	h.mu.Unlock()
	h.Advance(state.Position, state.LSN, state.Time)
	h.apply.Lock()
	at := h.at
	h.noteLocked(&at, Applied{w.Identity().Nonce, state.Position})
	h.setLocked(at)
	h.apply.Unlock()
	h.chain.Store(volumelog.NewChain(w))
	h.writer.Store(w)
}

// Detach gives up the writer at the end of an ownership term.
func (h *Home) Detach() {
	h.writer.Store(nil)
	if chain := h.chain.Swap(nil); chain != nil {
		chain.Close()
	}
	h.usage.Store(new(volumelog.UsageCache))
}

// Usage returns what this term has learned of the objects that snapshots and checkpoints need.
func (h *Home) Usage() *volumelog.UsageCache { return h.usage.Load() }

// Save makes the map and its position durable in the local store.
func (h *Home) Save(ctx context.Context) error {
	h.apply.Lock()
	defer h.apply.Unlock()
	return h.saveLocked(ctx)
}

// SaveUnless saves the map unless its saved state is sufficient, and reports whether it is now.
func (h *Home) SaveUnless(ctx context.Context, sufficient func(saved Meta) bool) (ok bool, err error) {
	h.apply.Lock()
	defer h.apply.Unlock()
	if !sufficient(h.saved) {
		err = h.saveLocked(ctx)
	}
	return sufficient(h.saved), err
}

func (h *Home) saveLocked(ctx context.Context) error {
	if h.released.Load() {
		return homemap.ErrClosed
	}
	meta := h.at
	meta.ObjectBytes = h.ObjectBytes.Load()
	h.host.Stamp(&meta)
	b, err := meta.encode(&h.packed)
	if err != nil {
		return err
	}
	at := homemap.Position{Epoch: meta.Position.Epoch, Seq: meta.Position.Seq, LSN: meta.LSN}
	err = h.Map.Checkpoint(ctx, homemap.Checkpoint{Position: at, Blob: b})
	if errors.Is(err, homemap.ErrDamaged) {
		err = h.host.MapDamaged(err)
	}
	if err != nil {
		return fmt.Errorf("checkpoint of the home map of volume %s: %w", h.env.ID, err)
	}
	if meta.Overlay.manifest != h.saved.Overlay.manifest {
		h.opt.Layers.setSaved(h.env.ID, h.base.Load())
	}
	h.saved = meta
	if !h.reload.Load().running() {
		h.Map.UseReserve(false)
	}
	return nil
}

// View saves the map, if the disk has room, and returns a frozen view of it, which the caller
// closes. It returns ErrOpening while the map is incomplete.
func (h *Home) View(ctx context.Context) (*View, Meta, error) {
	h.apply.Lock()
	defer h.apply.Unlock()
	if h.at.Loading || h.reload.Load().running() {
		return nil, h.at, work.ErrOpening
	}
	if h.partial != nil {
		return nil, h.at, h.partial
	}
	view := h.Map.Snapshot
	if err := h.saveLocked(ctx); errors.Is(err, homemap.ErrNoSpace) {
		view = h.Map.SnapshotUnsaved
	} else if err != nil {
		return nil, h.at, err
	}
	pages, err := view()
	if err != nil {
		return nil, h.at, err
	}
	return &View{h, ctx, pages, h.retainBase(), h.at.Overlay}, h.at, nil
}
