package home

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Layers is a node's copies of the layers under its maps. It keeps those of every saved map, whether
// its volume is open or not. Safe for concurrent use.
type Layers struct {
	store *volumelog.LayerStore
	pages homemap.Store

	mu    sync.Mutex
	saved map[uuid.UUID]*volumelog.Stack
	homes map[*Home]bool // that may hold layers
}

// OpenLayers sets o.Layers, and wraps o.Store so that a dropped map gives up its layers. It removes the
// files in dir that no saved map needs.
func (o *Options) OpenLayers(fsys vfs.FS, dir string, memoryBytes int64, checkSpace func(bytes int64) error, log *slog.Logger) error {
	files := layerFiles{fsys, dir, checkSpace}
	l := &Layers{pages: o.Store, store: volumelog.NewLayerStore(files, memoryBytes), saved: map[uuid.UUID]*volumelog.Stack{}, homes: map[*Home]bool{}}
	l.store.ScaleTo(o.PrivateExtents)
	o.Layers, o.Store = l, storeWithLayers{o.Store, l}
	found, err := fsys.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(found) == 0 {
		return nil
	} else if err != nil {
		return fmt.Errorf("map layers: %w", err)
	}
	ids, err := o.Store.Volumes()
	if err != nil {
		return err
	}
	for _, id := range ids {
		saved, err := ReadSaved(o, id, log)
		if err != nil {
			return err
		}
		if m := saved.Overlay.manifest; m != nil {
			l.saved[id] = l.store.Open(nil, m)
		}
	}
	for _, f := range found {
		if !l.store.Needs(f.Name) {
			if err := files.Remove(f.Name); err != nil {
				log.Warn("cannot delete an unused map layer", "err", err)
			}
		}
	}
	return nil
}

// Stats counts the node's work on layers.
func (l *Layers) Stats() volumelog.LayerStats { return l.store.Stats() }

// NewMapChecker returns a checker of the volume's stored maps, which the caller closes.
func (h *Home) NewMapChecker() *volumelog.MapChecker { return h.opt.Layers.store.NewChecker(h.Bucket) }

// Diff is volumelog.LayerStore.Diff for two of the volume's snapshots.
func (h *Home) Diff(ctx context.Context, from, to *volumelog.Manifest, offset uint64, yield func(volumelog.Change) error) error {
	return h.opt.Layers.store.Diff(ctx, h.Bucket, from, to, offset, yield)
}

// setSaved notes the base of a volume's saved map, which may be nil.
func (l *Layers) setSaved(id uuid.UUID, base *volumelog.Stack) {
	l.mu.Lock()
	old := l.saved[id]
	if delete(l.saved, id); base != nil && base.Retain() {
		l.saved[id] = base
	}
	l.mu.Unlock()
	old.Release()
}

// remember has Close release the layers of a home.
func (l *Layers) remember(h *Home) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.homes != nil && !h.released.Load() {
		l.homes[h] = true
	}
}

// compactPages has the store give back the space of a map that has moved into layers.
func (l *Layers) compactPages() error {
	if s, ok := l.pages.(*homemap.Badger); ok {
		return s.CompactAtNextOpen()
	}
	return nil
}

func (l *Layers) forget(h *Home) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.homes, h)
}

// Close closes the files. The jobs of the volumes must have ended.
func (l *Layers) Close() {
	l.store.Close()
	l.mu.Lock()
	saved, homes := l.saved, l.homes
	l.saved, l.homes = map[uuid.UUID]*volumelog.Stack{}, nil
	l.mu.Unlock()
	for h := range homes {
		h.releaseLayers()
	}
	for _, base := range saved {
		base.Release()
	}
}

type storeWithLayers struct {
	homemap.Store
	layers *Layers
}

// Drop implements homemap.Store.
func (s storeWithLayers) Drop(id uuid.UUID) error {
	err := s.Store.Drop(id)
	if err == nil {
		s.layers.setSaved(id, nil)
	}
	return err
}

// layerFiles implements volumelog.LayerFiles. It makes its directory with the first file.
type layerFiles struct {
	fs         vfs.FS
	dir        string
	checkSpace func(int64) error
}

func (f layerFiles) Open(name string) (volumelog.LayerFile, error) {
	if err := f.fs.MkdirAll(f.dir, 0o700); err != nil {
		return nil, err
	}
	return f.fs.OpenFile(filepath.Join(f.dir, name), os.O_RDWR|os.O_CREATE, 0o600)
}

func (f layerFiles) Remove(name string) error     { return f.fs.Remove(filepath.Join(f.dir, name)) }
func (f layerFiles) Sync() error                  { return f.fs.SyncDir(f.dir) }
func (f layerFiles) CheckSpace(bytes int64) error { return f.checkSpace(bytes) }
