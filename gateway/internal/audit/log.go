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
)

const (
	rotateBytes  = 16 << 20
	retention    = 7 * 24 * time.Hour
	writeTimeout = 2 * time.Second
)

// Log is an audit log. Its methods may be called concurrently.
type Log struct {
	path, node string
	log        *slog.Logger
	budgets    budgets
	refusals   refusals

	mu   sync.Mutex // guards the files and view
	view *view      // nil until Latest has read the files
}

var _ api.AuditLimiter = (*Log)(nil)

// New returns the log in a data directory. It keeps no file open.
func New(dir, node string, log *slog.Logger) *Log {
	return &Log{path: filepath.Join(dir, "audit.log"), node: node, log: log}
}

// Admit implements api.AuditLimiter.
func (l *Log) Admit(p api.Principal) error { return l.budgets.check(p.Name) }

// Record implements api.Auditor, and sets Time and Node. The entry also goes to the process log.
// A disk that fails or hangs does not stop the request: the node has to stay manageable.
func (l *Log) Record(e api.AuditEntry) {
	if isRefusal(e) {
		var ok bool
		if e.Omitted, ok = l.refusals.admit(e); !ok {
			return
		}
	}
	e = shorten(e)
	e.Time, e.Node = time.Now().UTC(), l.node
	line, _ := json.Marshal(e) // strings and a current time always encode
	if !isRefusal(e) {
		l.budgets.charge(e.Principal, len(line)+1)
	}
	l.log.LogAttrs(context.Background(), slog.LevelInfo, "audit", attributes(e)...)
	done := make(chan error, 1)
	go func() { done <- l.append(e, string(line)+"\n") }()
	err := os.ErrDeadlineExceeded
	select {
	case err = <-done:
	case <-time.After(writeTimeout):
	}
	if err != nil {
		l.log.Error("cannot write the audit log", "entry", string(line), "err", err)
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

func (l *Log) append(e api.AuditEntry, line string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if info, err := os.Stat(l.path); err == nil && info.Size() >= rotateBytes {
		if err := l.rotateLocked(); err != nil {
			return err
		}
	}
	f, err := os.OpenFile(l.path, os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	if torn(f) {
		line = "\n" + line
	}
	if _, err = f.WriteString(line); err == nil && l.view != nil {
		l.view.add(e)
	}
	return errors.Join(err, f.Sync(), f.Close())
}

// torn reports whether a crash or a full disk has cut a file's last line short.
func torn(f *os.File) bool {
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
		case n > 0 && time.Since(info.ModTime()) > retention:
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
// incomplete lines.
func (l *Log) Latest() ([]api.AuditEntry, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.view == nil {
		v := new(view)
		generations, err := l.generationsLocked()
		for _, n := range generations {
			err = errors.Join(err, read(l.file(n), v.add))
		}
		if err != nil {
			return v.entries(), err
		}
		l.view = v
	}
	return l.view.entries(), nil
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
