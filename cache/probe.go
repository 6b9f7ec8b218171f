package cache

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/isergate/isergate/cache/vfs"
)

// ProbeDisk returns how long the journal's disk takes to write and sync one block. It uses a
// scratch file, so the time does not include the journal's queue. Calls must not overlap.
func (e *Engine) ProbeDisk() (time.Duration, error) {
	f, err := e.opt.FS.OpenFile(filepath.Join(e.opt.JournalDir, "journal.probe"), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return 0, err
	}
	block := make([]byte, vfs.DirectAlign)
	began := time.Now()
	if _, err = f.WriteAt(block, 0); err == nil {
		err = f.SyncData()
	}
	took := time.Since(began)
	return took, errors.Join(err, f.Close())
}

// ProbeReads returns how long it takes to read one block from the journal's disk, or from the read
// cache's if that is slower. Calls must not overlap.
func (e *Engine) ProbeReads() (time.Duration, error) {
	took, err := e.journal.ProbeRead()
	if err != nil || e.opt.ReadCacheDir == e.opt.JournalDir || e.opt.ReadCacheBytes <= 0 {
		return took, err
	}
	// The cache's own files are sparse, and a hole is read without the disk.
	path, block := filepath.Join(e.opt.ReadCacheDir, "cache.probe"), vfs.AlignedBytes(vfs.DirectAlign)
	f, err := e.opt.FS.OpenFile(path, os.O_RDONLY|vfs.Direct, 0)
	if errors.Is(err, fs.ErrNotExist) {
		_, _ = rand.Read(block) // it never fails; a file system may store zeros as a hole
		err = vfs.WriteFile(e.opt.FS, path, block, 0o600)
		return took, err
	}
	if err != nil {
		return took, nil // without direct I/O, only the page cache would be measured
	}
	defer f.Close()
	began := time.Now()
	_, err = f.ReadAt(block, 0)
	return max(took, time.Since(began)), err
}

// JournalErr returns the error that has made the journal fail, or nil.
func (e *Engine) JournalErr() error { return e.journal.Err() }

// CheckJournalFiles looks for a deleted journal file now, instead of within a few seconds. It
// reports one by the event journal_file_deleted.
func (e *Engine) CheckJournalFiles() { e.space.checkFiles() }
