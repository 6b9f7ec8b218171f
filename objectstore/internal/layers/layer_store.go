package layers

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// ErrNotLocal means that a lookup needs a part of the map that the node has not fetched.
var ErrNotLocal = errors.New("volumelog: part of the map is not on this node")

// LayerFiles is the directory in which a LayerStore keeps one file per layer.
type LayerFiles interface {
	// Open opens a file for reading and writing, and creates it if necessary.
	Open(name string) (LayerFile, error)
	Remove(name string) error
	// Sync makes the names of the files durable.
	Sync() error
	// CheckSpace returns an error unless so many bytes may be written.
	CheckSpace(bytes int64) error
}

// LayerFile is an open file of LayerFiles.
type LayerFile interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	Size() (int64, error)
	Truncate(size int64) error
	Sync() error
}

// NoFiles makes a LayerStore work from memory alone, as on a full disk.
type NoFiles struct{}

func (NoFiles) Open(string) (LayerFile, error) { return nil, errors.ErrUnsupported }
func (NoFiles) Remove(string) error            { return nil }
func (NoFiles) Sync() error                    { return errors.ErrUnsupported }
func (NoFiles) CheckSpace(int64) error         { return errors.ErrUnsupported }

// LayerStore keeps a node's copies of layers, once for all the maps that share them. Each read is
// checked, and what is absent or corrupt is fetched from the bucket. A file is removed when the last
// Stack with its layer is released. Safe for concurrent use.
type LayerStore struct {
	files    LayerFiles
	cache    blockCache
	scale    layerScale
	counters layerCounters

	mu     sync.Mutex
	layers map[uuid.UUID]*localLayer // by attempt
	closed bool
}

// NewLayerStore returns a store that caches up to memoryBytes of its files.
func NewLayerStore(files LayerFiles, memoryBytes int64) *LayerStore {
	return &LayerStore{files: files, cache: blockCache{limit: memoryBytes}, layers: map[uuid.UUID]*localLayer{}}
}

// Needs reports whether an open Stack uses a file.
func (s *LayerStore) Needs(name string) bool {
	attempt, err := uuid.Parse(name)
	s.mu.Lock()
	defer s.mu.Unlock()
	return err == nil && s.layers[attempt] != nil
}

// Close makes later releases keep their files, for the next start.
func (s *LayerStore) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
}

func (s *LayerStore) acquire(attempt uuid.UUID) *localLayer {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.layers[attempt]
	if l == nil {
		l = &localLayer{store: s, attempt: attempt, busy: map[int]chan struct{}{}}
		s.layers[attempt] = l
	}
	l.refs++
	return l
}

// localLayer is a node's copy of a layer. Its file has the slots of the parts that are not inline, in
// order, then the head, the head's length (8), and completeMark once all of that is durable.
type localLayer struct {
	store   *LayerStore
	attempt uuid.UUID
	refs    int // guarded by store.mu

	file     atomic.Pointer[LayerFile]
	head     atomic.Pointer[LayerHead]
	written  atomic.Bool // this node has made the layer, and its file only needs a sync
	complete atomic.Bool

	mu   sync.Mutex
	busy map[int]chan struct{} // by object, or fillJob
}

const (
	completeMark = "ISERGLF1"
	trailerBytes = 16
	fillJob      = -1
	fillWindow   = request.PartWindow / 2 // leaves most of a bucket's requests to commands
)

func (l *localLayer) release() {
	s := l.store
	s.mu.Lock()
	l.refs--
	last := l.refs == 0
	if last {
		if delete(s.layers, l.attempt); !s.closed {
			_ = s.files.Remove(l.attempt.String()) // the next start tries again
		}
	}
	s.mu.Unlock()
	if f := l.file.Load(); last && f != nil {
		_ = (*f).Close() // it is synced if it matters
	}
}

// alone calls f while no other call has the same job.
func (l *localLayer) alone(ctx context.Context, job int, f func() error) error {
	done := make(chan struct{})
	for {
		l.mu.Lock()
		other := l.busy[job]
		if other == nil {
			l.busy[job] = done
			l.mu.Unlock()
			break
		}
		l.mu.Unlock()
		select {
		case <-other:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.busy, job)
		close(done)
	}()
	return f()
}

func (l *localLayer) open() (LayerFile, error) {
	if l.file.Load() == nil {
		f, err := l.store.files.Open(l.attempt.String())
		if err != nil {
			return nil, err
		}
		if !l.file.CompareAndSwap(nil, &f) {
			_ = f.Close() // unused
		}
	}
	return *l.file.Load(), nil
}

func (l *localLayer) readAt(b []byte, off int64) bool {
	f, err := l.open()
	if err != nil || off < 0 {
		return false
	}
	n, _ := f.ReadAt(b, off)
	return n == len(b)
}

func (l *localLayer) writeAt(b []byte, off int64) error {
	if err := l.store.files.CheckSpace(int64(len(b))); err != nil {
		return err
	}
	f, err := l.open()
	if err == nil {
		_, err = f.WriteAt(b, off)
	}
	return err
}

// localHead returns the head from memory or the file, or nil.
func (l *localLayer) localHead(ref *Layer) *LayerHead {
	if h := l.head.Load(); h != nil && h.Layer.Sum == ref.Sum {
		return h
	}
	f, err := l.open()
	if err != nil {
		return nil
	}
	trailer := make([]byte, trailerBytes)
	size, err := f.Size()
	if err != nil || !l.readAt(trailer, size-trailerBytes) || le.Uint64(trailer) > uint64(format.HeadLimit(ref)) {
		return nil
	}
	body := make([]byte, max(le.Uint64(trailer), format.EnvelopeBytes))
	if !l.readAt(body, size-trailerBytes-int64(len(body))) || sha256.Sum256(body) != ref.Sum {
		return nil
	}
	h, err := DecodeLayerHead(*ref, body[format.EnvelopeBytes:])
	if err != nil {
		return nil
	}
	if string(trailer[8:]) == completeMark {
		l.complete.Store(true)
	}
	h = l.store.scaled(h)
	l.head.Store(h)
	return h
}

func (l *localLayer) fetchHead(ctx context.Context, b objectstore.Bucket, ref *Layer) (h *LayerHead, err error) {
	if h = l.localHead(ref); h != nil {
		return h, nil
	}
	err = l.alone(ctx, 0, func() (err error) {
		if h = l.localHead(ref); h != nil {
			return nil
		}
		if h, err = ReadHead(ctx, *ref, b); err == nil {
			h = l.store.scaled(h)
			_, _ = l.storeHead(h) // fill tries again
			l.head.Store(h)
		}
		return err
	})
	return h, err
}

// storeHead returns the size of the file.
func (l *localLayer) storeHead(h *LayerHead) (size int64, err error) {
	body := h.Encode()
	body = le.AppendUint64(le.AppendUint64(body, uint64(len(body))), 0)
	if err := l.writeAt(body, h.slotsBytes); err != nil {
		return 0, err
	}
	size = h.slotsBytes + int64(len(body))
	return size, (*l.file.Load()).Truncate(size)
}

// fetchSlot returns the slot of a part of m, from the file or else from the bucket. If it cannot
// store the slot, it returns both the slot and the error.
func (l *localLayer) fetchSlot(ctx context.Context, b objectstore.Bucket, m *Manifest, h *LayerHead, p *LayerPart) (slot []byte, err error) {
	err = l.alone(ctx, int(p.Index), func() error {
		if stored := make([]byte, p.slotBytes()); l.readAt(stored, p.slotAt) && p.eachBlock(stored, p.blockIntact) {
			slot = stored
			return nil
		}
		l.written.Store(false)
		l.complete.Store(false)
		magic := format.MagicRange
		if p.IsUsage {
			magic = format.MagicUsage
		}
		body, err := format.ReadLayerObject(ctx, &h.Layer, b, p.Index, magic, p.Sum)
		if err != nil {
			return err
		}
		fetched, err := p.newSlot(m, body)
		if err != nil {
			return err
		}
		slot = fetched
		l.store.counters.fetchedParts.Add(1)
		return l.writeAt(slot, p.slotAt)
	})
	return slot, err
}

// fill makes the file complete and durable. It goes on after parts that the bucket has lost.
func (l *localLayer) fill(ctx context.Context, b objectstore.Bucket, m *Manifest, ref *Layer) error {
	return l.alone(ctx, fillJob, func() error {
		h, err := l.fetchHead(ctx, b, ref)
		if err != nil || l.complete.Load() {
			return err
		}
		size, err := l.storeHead(h)
		if err == nil && !l.written.Load() {
			err = l.fetchAll(ctx, b, m, h)
		}
		if err == nil {
			err = errors.Join((*l.file.Load()).Sync(), l.store.files.Sync())
		}
		if err == nil {
			err = l.writeAt([]byte(completeMark), size-int64(len(completeMark)))
		}
		if l.complete.Store(err == nil); err != nil {
			l.written.Store(false)
			return fmt.Errorf("copy layer %s to this node: %w", ref.Attempt, err)
		}
		return nil
	})
}

// lostPartsTried is after how many lost parts a fill takes the whole layer to be gone.
const lostPartsTried = 16

func (l *localLayer) fetchAll(ctx context.Context, b objectstore.Bucket, m *Manifest, h *LayerHead) error {
	var lost atomic.Int64
	var loss atomic.Pointer[error]
	fetches, fetching := errgroup.WithContext(ctx)
	fetches.SetLimit(fillWindow)
	for _, p := range slices.Concat(h.usage, h.Ranges) {
		if p.Index > 0 && fetching.Err() == nil {
			fetches.Go(func() error {
				_, err := l.fetchSlot(fetching, b, m, h, &p)
				if request.Unreadable(err) && lost.Add(1) < lostPartsTried {
					loss.Store(&err)
					return nil
				}
				return err
			})
		}
	}
	if err := fetches.Wait(); err != nil {
		return err
	} else if err := loss.Load(); err != nil {
		return *err
	}
	return ctx.Err()
}
