package cache

import (
	"errors"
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

// JournalErr returns the error that has made the journal fail, or nil.
func (e *Engine) JournalErr() error { return e.journal.Err() }

// CheckJournalFiles looks for a deleted journal file now, instead of within a few seconds. It
// reports one by the event journal_file_deleted.
func (e *Engine) CheckJournalFiles() { e.space.checkFiles() }
