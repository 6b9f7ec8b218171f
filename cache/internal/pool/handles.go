package pool

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"sync"
	"syscall"

	"github.com/isergate/isergate/cache/vfs"
)

// maxHandles bounds the descriptors for reading to a sixteenth of the process's. A terabyte has 16,384
// files of the default size.
var maxHandles = sync.OnceValue(func() int {
	var limit syscall.Rlimit
	_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) // cannot fail with valid arguments
	return int(min(max(limit.Cur/16, 16), 2048))
})

type handleKey struct {
	id            uint64
	direct, seals bool
}

// handles keeps the most recently opened files open.
type handles struct {
	mu    sync.RWMutex // guards all fields
	open  map[handleKey]vfs.File
	order []handleKey // oldest first
}

// handle returns an open file, which may be closed at any time.
func (ix *Index) handle(key handleKey) (vfs.File, error) {
	h := &ix.handles
	h.mu.RLock()
	f := h.open[key]
	h.mu.RUnlock()
	if f != nil {
		return f, nil
	}
	f, err := ix.openForReading(key)
	if errors.Is(err, syscall.EMFILE) {
		h.closeAll()
		f, err = ix.openForReading(key)
	}
	if err != nil {
		return nil, err
	}
	f, surplus := h.add(key, f)
	if surplus != nil {
		_ = surplus.Close() // it was only read
	}
	if !ix.hasFile(key.id) { // a handle would keep a deleted file's space
		h.closeFile(key.id)
		return nil, fs.ErrNotExist
	}
	return f, nil
}

func (ix *Index) openForReading(key handleKey) (vfs.File, error) {
	path := ix.path(key.id)
	if key.seals {
		path += sealsSuffix
	}
	return ix.open(path, os.O_RDONLY, key.direct)
}

// open ignores direct on a file system that does not support it.
func (ix *Index) open(path string, flag int, direct bool) (vfs.File, error) {
	if direct && ix.opt.Journal.Direct() {
		flag |= vfs.Direct
	}
	return ix.opt.FS.OpenFile(path, flag, 0o600)
}

// add returns the handle to use for key, and one that the caller must close, or nil.
func (h *handles) add(key handleKey, f vfs.File) (use, surplus vfs.File) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if other := h.open[key]; other != nil {
		return other, f
	}
	if h.open == nil {
		h.open = map[handleKey]vfs.File{}
	}
	if h.open[key], h.order = f, append(h.order, key); len(h.order) > maxHandles() {
		surplus = h.open[h.order[0]]
		delete(h.open, h.order[0])
		h.order = h.order[1:]
	}
	return f, surplus
}

func (h *handles) closeFile(id uint64) { h.closeIf(func(key handleKey) bool { return key.id == id }) }
func (h *handles) closeAll()           { h.closeIf(func(handleKey) bool { return true }) }

func (h *handles) closeIf(selected func(handleKey) bool) {
	var files []vfs.File
	h.mu.Lock()
	for key, f := range h.open {
		if selected(key) {
			files = append(files, f)
			delete(h.open, key)
		}
	}
	h.order = slices.DeleteFunc(h.order, selected)
	h.mu.Unlock()
	for _, f := range files {
		_ = f.Close() // it was only read
	}
}

// readFile fills p. ctx is only told of waits.
func (ix *Index) readFile(ctx context.Context, key handleKey, p []byte, off int64) error {
	for {
		f, err := ix.handle(key)
		switch {
		case err != nil:
			return err
		case key.direct:
			vfs.WillWait(ctx)
			_, err = f.ReadAt(p, off)
		default:
			err = vfs.ReadAnnounced(ctx, f, p, off)
		}
		if !errors.Is(err, fs.ErrClosed) {
			return err
		}
	}
}
