package events

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/api"
)

// Events outlive the process in two files of the data directory, `events` and the older `events.1`, each with at most api.KeptEvents of them: a
// line break and a JSON document per event, so that one that was torn spoils no other. They are written behind whoever has an event,
// without a sync: a power loss may take the last ones, and a disk that does not answer holds nobody. The log has them too.
// Before `events.1` is replaced, the warnings and errors that are still kept go to `events.kept`.

// maxEventFile bounds what is read of such a file, in bytes.
const maxEventFile = 8 << 20

// maxUnwritten is enough for a failover that raises two events for every volume.
const maxUnwritten = 8192

const (
	retryEvery = 2 * time.Second  // a failed write
	stallAfter = 10 * time.Second // a longer write is a fault
)

// Open takes in what the data directory holds, and keeps there what comes, until close. It is called once, before any event.
func (l *Log) Open(dir string) {
	path := filepath.Join(dir, "events")
	kept, older, newer := readEvents(path+".kept", l.log), readEvents(path+".1", l.log), readEvents(path, l.log)
	l.kept.older = slices.Clone(kept[max(0, len(kept)-api.KeptEvents):])
	for _, e := range append(older, newer...) {
		// A crash during the rotation leaves events in two files.
		if !slices.ContainsFunc(kept, func(x cache.Event) bool { return x.Time.Equal(e.Time) && x.Text == e.Text && x.Volume == e.Volume }) {
			l.kept.add(e)
		}
	}
	l.unwritten, l.written, l.closing = make(chan cache.Event, maxUnwritten), make(chan struct{}), make(chan struct{})
	w := writer{path: path, count: len(newer), written: history{slices.Clone(l.kept.older), slices.Clone(l.kept.latest)}}
	go l.write(&w, l.unwritten)
}

// readEvents returns the events of a file that can be read.
func readEvents(path string, log *slog.Logger) (events []cache.Event) {
	f, err := os.Open(path)
	if err == nil {
		defer f.Close()
		var text []byte
		text, err = io.ReadAll(io.LimitReader(f, maxEventFile))
		for line := range bytes.SplitSeq(text, []byte("\n")) {
			var e cache.Event
			if json.Unmarshal(line, &e) == nil && e.Type != "" {
				events = append(events, e)
			}
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("earlier events cannot be read", "err", err)
	}
	return events
}

// write retries an event until it is saved. After Close, it retries only once.
func (l *Log) write(w *writer, unwritten <-chan cache.Event) {
	defer close(l.written)
	for e := range unwritten {
		err := l.save(w, e)
		if err != nil {
			l.log.Warn("cannot save an event", "type", e.Type, "err", err)
		}
		for open := true; err != nil && open; err = l.save(w, e) {
			select {
			case <-time.After(retryEvery):
			case <-l.closing:
				open = false
			}
		}
		if err != nil {
			l.dropped.Add(1)
		}
	}
}

func (l *Log) save(w *writer, e cache.Event) error {
	l.mu.Lock()
	l.writeBegan = time.Now()
	l.mu.Unlock()
	err := w.append(e)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writeBegan, l.failure = time.Time{}, err
	return err
}

// Dropped returns how many events did not get into the files.
func (l *Log) Dropped() uint64 { return l.dropped.Load() }

// Fault returns why events are not reaching the files, or nil.
func (l *Log) Fault() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.writeBegan.IsZero() && time.Since(l.writeBegan) >= stallAfter {
		return fmt.Errorf("the disk has not answered for %v", stallAfter)
	}
	return l.failure
}

// writer owns the files.
type writer struct {
	path    string
	count   int     // events in the newest file
	written history // what Open would read
}

func (w *writer) append(e cache.Event) error {
	if w.count >= api.KeptEvents {
		if err := w.rotate(); err != nil {
			return err
		}
	}
	f, err := os.OpenFile(w.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	if _, err = f.Write(lines(e)); err == nil {
		w.count++
		w.written.add(e)
	}
	return errors.Join(err, f.Close())
}

func (w *writer) rotate() error {
	if len(w.written.older) > 0 {
		if err := vfs.Replace(vfs.OS(), w.path+".kept", ".new", 0o600, func(f vfs.File) error {
			_, err := f.WriteAt(lines(w.written.older...), 0)
			return err
		}); err != nil {
			return err
		}
	}
	if err := os.Rename(w.path, w.path+".1"); err != nil && !errors.Is(err, fs.ErrNotExist) { // an operator may have deleted it
		return err
	}
	w.count = 0
	return nil
}

func lines(events ...cache.Event) (text []byte) {
	for _, e := range events {
		line, _ := json.Marshal(e) // strings and a current time always encode
		text = append(append(text, '\n'), line...)
	}
	return text
}

// Close waits, until ctx ends, for what is not written yet. What comes later is not kept.
func (l *Log) Close(ctx context.Context) error {
	l.mu.Lock()
	unwritten := l.unwritten
	l.unwritten = nil
	l.mu.Unlock()
	if unwritten == nil {
		return nil
	}
	close(unwritten)
	close(l.closing)
	select {
	case <-l.written:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
