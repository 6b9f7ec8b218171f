// Package audit keeps a node's audit log: one JSON object per line in audit.log of the data
// directory, rotated to audit.log.1, audit.log.2 and so on.
//
// No caller can erase an entry by adding others. Files are deleted only by age. The disk is
// protected instead by a limit on the size of an entry, by a budget for each token, and by a
// limit on the entries of refused requests.
package audit

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/siteclock"
)

const (
	rotateBytes  = 16 << 20
	retention    = 7 * 24 * time.Hour
	writeTimeout = 2 * time.Second
)

// Log is an audit log. Its methods may be called concurrently.
type Log struct {
	// Clock, if set before the first entry, decides when files expire.
	Clock *siteclock.Clock

	path, node string
	log        *slog.Logger
	budgets    budgets
	refusals   refusals

	files chan struct{} // held while the files are read or written
	open  func(path string) (file, error)

	mu           sync.Mutex // guards all below, and is never held during I/O
	view         *view      // of the files; nil until Latest has read them
	backlog      []waiting
	backlogBytes int
	idle         chan struct{} // closed when the writer ends; nil if none runs
	writeBegan   time.Time
	failure      error // of the last write
	lost         uint64
	unrecorded   int // lost entries that no entry reports yet
}

// file is the current file of a Log.
type file interface {
	io.WriteCloser
	io.ReaderAt
	io.Seeker
	Sync() error
}

var _ api.AuditLimiter = (*Log)(nil)

// New returns the log in a data directory. It keeps no file open.
func New(dir, node string, log *slog.Logger) *Log {
	return &Log{path: filepath.Join(dir, "audit.log"), node: node, log: log, files: make(chan struct{}, 1), open: openFile}
}

func openFile(path string) (file, error) {
	return os.OpenFile(path, os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o600)
}

// Admit implements api.AuditLimiter.
func (l *Log) Admit(p api.Principal) error { return l.budgets.check(p.Name) }

// Record implements api.Auditor, and sets Time and Node. The entry also goes to the process log.
// A disk that fails or hangs does not stop the request: the node has to stay manageable. The
// entry then waits in memory for the next Record, Retry or Flush.
func (l *Log) Record(e api.AuditEntry) {
	if isRefusal(e) {
		var ok bool
		if e.Omitted, ok = l.refusals.admit(e); !ok {
			return
		}
	}
	e = shorten(e)
	e.Time, e.Node = time.Now().UTC(), l.node
	w := encode(e)
	if !isRefusal(e) {
		l.budgets.charge(e.Principal, len(w.line))
	}
	l.log.LogAttrs(context.Background(), slog.LevelInfo, "audit", attributes(e)...)
	if err := l.enqueue(w); err != nil {
		l.log.Error("cannot write the audit log", "entry", strings.TrimSpace(string(w.line)), "err", err)
	}
}

// attributes returns the fields of an entry that are set, by their names in JSON.
func attributes(e api.AuditEntry) (all []slog.Attr) {
	for field, value := range reflect.ValueOf(e).Fields() {
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != slog.TimeKey && !value.IsZero() {
			all = append(all, slog.Any(name, value.Interface()))
		}
	}
	return all
}

// append returns how many bytes of text it has written, and whether those are durable. The caller
// holds l.files.
func (l *Log) append(text []byte) (n int, synced bool, err error) {
	if info, err := os.Stat(l.path); err == nil && info.Size() >= rotateBytes {
		if err := l.rotateLocked(); err != nil {
			return 0, false, err
		}
	}
	f, err := l.open(l.path)
	if err != nil {
		return 0, false, err
	}
	if torn(f) {
		_, err = f.Write([]byte{'\n'})
	}
	if err == nil {
		n, err = f.Write(text)
	}
	unsynced := errors.Join(f.Sync(), f.Close())
	return n, unsynced == nil, errors.Join(err, unsynced)
}

// torn reports whether a crash or a full disk has cut a file's last line short.
func torn(f file) bool {
	var last [1]byte
	size, _ := f.Seek(0, io.SeekEnd)
	n, _ := f.ReadAt(last[:], size-1) // fails if the file is empty
	return n == 1 && last[0] != '\n'
}

// file returns the path of a generation; 0 is the current one.
func (l *Log) file(generation int) string {
	if generation == 0 {
		return l.path
	}
	return fmt.Sprint(l.path, ".", generation)
}

// generationsLocked lists the generations that exist, oldest first. A crash during a rotation, or
// an operator, may have left gaps.
func (l *Log) generationsLocked() (found []int, err error) {
	entries, err := os.ReadDir(filepath.Dir(l.path))
	for _, entry := range entries {
		var n int
		_, _ = fmt.Sscanf(entry.Name(), "audit.log.%d", &n) // the comparison rejects other names
		if n >= 0 && entry.Name() == filepath.Base(l.file(n)) {
			found = append(found, n)
		}
	}
	slices.Sort(found)
	slices.Reverse(found)
	return found, err
}

// rotateLocked renumbers the files, and deletes the earlier ones that have expired.
func (l *Log) rotateLocked() error {
	generations, err := l.generationsLocked()
	if err != nil {
		return err
	}
	for _, n := range generations {
		info, err := os.Stat(l.file(n))
		switch {
		case err != nil:
		case n > 0 && l.Clock.Earliest().Sub(info.ModTime()) > retention:
			err = os.Remove(l.file(n))
		default:
			err = os.Rename(l.file(n), l.file(n+1))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Latest returns the latest entries and a selection of earlier ones, newest last. It skips
// incomplete lines, and includes the entries that wait for the disk.
func (l *Log) Latest() ([]api.AuditEntry, error) {
	if err := l.loadView(); err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	entries := l.view.entries()
	for _, w := range l.backlog[max(0, len(l.backlog)-latestEntries):] {
		entries = append(entries, w.entry)
	}
	return entries, nil
}

// loadView reads the files once. It does not wait behind a write that hangs.
func (l *Log) loadView() error {
	for {
		l.mu.Lock()
		loaded, hung := l.view != nil, l.hungLocked(stallAfter)
		l.mu.Unlock()
		if loaded {
			return nil
		} else if hung != nil {
			return api.Errorf(api.CodeUnavailable, "cannot read the audit log: %w", hung)
		}
		select {
		case l.files <- struct{}{}:
			defer func() { <-l.files }()
			return l.readViewLocked()
		case <-time.After(writeTimeout):
		}
	}
}

func (l *Log) readViewLocked() error {
	v := new(view)
	generations, err := l.generationsLocked()
	for _, n := range generations {
		err = errors.Join(err, read(l.file(n), v.add))
	}
	if err == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.view = v
	}
	return err
}

func read(path string, add func(api.AuditEntry)) error {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer f.Close()
	for lines := bufio.NewReader(f); err == nil; {
		var line []byte
		var e api.AuditEntry
		if line, err = lines.ReadBytes('\n'); json.Unmarshal(line, &e) == nil {
			add(shorten(e)) // older versions wrote entries of any size
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}
