package health

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"strings"
	"sync"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/jobs"
)

// file is a Store in the data directory: one JSON object of strings, replaced atomically. Changes
// take effect in memory and are saved afterwards, so that a full or hung disk can still be reported.
type file struct {
	path   string
	saver  jobs.Task
	saving chan struct{} // held during one

	mu      sync.Mutex // guards what follows
	records map[string]string
	unsaved bool
}

// openFile returns an empty store together with the error if the file is unreadable.
func openFile(path string) (*file, error) {
	f := &file{path: path, saving: make(chan struct{}, 1), records: map[string]string{}}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return f, nil
	}
	var records map[string]string
	if err == nil {
		err = json.Unmarshal(text, &records)
	}
	if err != nil {
		_ = os.Rename(path, path+".damaged") // the next save replaces it either way
		return f, fmt.Errorf("cannot read %s: %w", path, err)
	}
	maps.Copy(f.records, records)
	return f, nil
}

// Record implements Store.
func (f *file) Record(key string) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.records[key]
}

// Records implements Store.
func (f *file) Records(prefix string) map[string]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := map[string]string{}
	for key, value := range f.records {
		if strings.HasPrefix(key, prefix) {
			out[key] = value
		}
	}
	return out
}

// UpdateRecords implements Store. It does not wait for the disk.
func (f *file) UpdateRecords(_ context.Context, change func(map[string]string)) error {
	f.edit(change)
	return nil
}

func (f *file) edit(change func(map[string]string)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(f.records)
	f.unsaved = true
	f.saver.Raise()
}

// save makes all earlier changes durable. If ctx ends first, the write continues.
func (f *file) save(ctx context.Context) error {
	select {
	case f.saving <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	done := make(chan error, 1)
	go func() {
		defer func() { <-f.saving }()
		done <- f.write()
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (f *file) write() error {
	f.mu.Lock()
	if !f.unsaved {
		f.mu.Unlock()
		return nil
	}
	text := encode(f.records)
	f.unsaved = false
	f.mu.Unlock()
	err := vfs.Replace(vfs.OS(), f.path, ".new", 0o600, func(file vfs.File) error {
		_, err := file.WriteAt([]byte(text), 0)
		return err
	})
	if err != nil {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.unsaved = true
	}
	return err
}
