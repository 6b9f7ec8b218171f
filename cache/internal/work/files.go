package work

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/jobs"
)

// Files reports the failed writes of files that the engine can do without, such as caches and cursors.
// Their writers do not retry, so its job tests the files until they are writable. The zero value is
// ready for use.
type Files struct {
	task jobs.Task

	mu     sync.Mutex
	failed map[string]error // by path; the error is nil once a run has reported it
}

// Note takes the outcome of a write. It may be called with any lock held.
func (f *Files) Note(err error) {
	var path string
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		path = e.Path
	} else if e, ok := errors.AsType[*os.LinkError](err); ok {
		path = e.New
	} else {
		return // not a failure of the file system
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed == nil {
		f.failed = map[string]error{}
	}
	f.failed[path] = err
	f.task.Raise()
}

// Schedule adds the job. It fails while writes keep failing, or one of their files is not writable.
func (f *Files) Schedule(term *jobs.Term, fsys vfs.FS) {
	term.Add(&f.task, jobs.Job{Name: "cache-files", MaxRetry: 30 * time.Second, Run: func(context.Context) (first error) {
		f.mu.Lock()
		failed := f.failed
		f.failed = map[string]error{}
		f.mu.Unlock()
		maps.DeleteFunc(failed, func(path string, err error) bool {
			if err == nil {
				err = probe(fsys, path)
			}
			first, failed[path] = cmp.Or(first, err), nil
			return err == nil
		})
		f.mu.Lock()
		defer f.mu.Unlock()
		maps.Copy(failed, f.failed)
		f.failed = failed
		return first
	}})
}

// probe opens a file for writing, if it exists, and writes a scratch file beside it.
func probe(fsys vfs.FS, path string) error {
	if info, err := fsys.Stat(path); err == nil && info.Dir { // its sync has failed
		path = filepath.Join(path, "new")
	} else if err == nil {
		file, err := fsys.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		_ = file.Close() // nothing was written
	}
	if err := fsys.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return cmp.Or(vfs.WriteFile(fsys, path+".probe", []byte{0}, 0o600), fsys.Remove(path+".probe"))
}
