// Package audit keeps a node's audit log: one JSON object per line in audit.log of the data
// directory, rotated once to audit.log.1.
package audit

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

const (
	rotateBytes  = 16 << 20
	tailBytes    = 1 << 20
	tailEntries  = 1000
	writeTimeout = 2 * time.Second
)

// Log is an audit log. Its methods may be called concurrently.
type Log struct {
	path, node string
	log        *slog.Logger
	mu         sync.Mutex // guards the files
}

// New returns the log in a data directory. It keeps no file open.
func New(dir, node string, log *slog.Logger) *Log {
	return &Log{path: filepath.Join(dir, "audit.log"), node: node, log: log}
}

// Record implements api.Auditor, and sets Time and Node. If the disk fails or hangs, the entry goes
// to the process log: the node has to stay manageable.
func (l *Log) Record(e api.AuditEntry) {
	e.Time, e.Node = time.Now().UTC(), l.node
	line, _ := json.Marshal(e) // strings and a current time always encode
	done := make(chan error, 1)
	go func() { done <- l.append(string(line) + "\n") }()
	err := os.ErrDeadlineExceeded
	select {
	case err = <-done:
	case <-time.After(writeTimeout):
	}
	if err != nil {
		l.log.Error("cannot write the audit log", "entry", string(line), "err", err)
	}
}

func (l *Log) append(line string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if info, err := os.Stat(l.path); err == nil && info.Size() >= rotateBytes {
		if err := os.Rename(l.path, l.path+".1"); err != nil {
			return err
		}
	}
	if last, _ := tail(l.path, 1); len(last) > 0 && last[0] != '\n' {
		line = "\n" + line // a crash or a full disk cut the previous line short
	}
	f, err := os.OpenFile(l.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(line)
	return errors.Join(err, f.Sync(), f.Close())
}

// Latest returns the latest entries, newest last. It skips incomplete lines.
func (l *Log) Latest() ([]api.AuditEntry, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	newer, err := tail(l.path, tailBytes)
	if err != nil {
		return nil, err
	}
	older, err := tail(l.path+".1", tailBytes-int64(len(newer)))
	entries := []api.AuditEntry{}
	for line := range bytes.Lines(bytes.Join([][]byte{older, newer}, []byte("\n"))) {
		var e api.AuditEntry
		if json.Unmarshal(line, &e) == nil {
			entries = append(entries, e)
		}
	}
	return entries[max(0, len(entries)-tailEntries):], err
}

// tail returns up to n bytes from the end of a file, which may be missing.
func tail(path string, n int64) ([]byte, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(io.NewSectionReader(f, max(0, size-n), n))
}
