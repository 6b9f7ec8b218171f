package events

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
)

// Events outlive the process in two files of the data directory, `events` and the older `events.1`, each with at most api.KeptEvents of them: a
// line break and a JSON document per event, so that one that was torn spoils no other. They are written behind whoever has an event,
// without a sync: a power loss may take the last ones, and a disk that does not answer holds nobody. The log has them too.

// maxEventFile bounds what is read of such a file, in bytes.
const maxEventFile = 8 << 20

// Open takes in what the data directory holds, and keeps there what comes, until close. It is called once, before any event.
func (l *Log) Open(dir string) {
	path := filepath.Join(dir, "events")
	older, newer := readEvents(path+".1", l.log), readEvents(path, l.log)
	all := append(older, newer...)
	l.ring = all[max(0, len(all)-api.KeptEvents):]
	l.unwritten, l.written = make(chan cache.Event, api.KeptEvents), make(chan struct{})
	go l.write(path, l.unwritten, len(newer))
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

// write keeps what comes in a file that has n events already.
func (l *Log) write(path string, unwritten <-chan cache.Event, n int) {
	defer close(l.written)
	for e := range unwritten {
		if err := l.append(path, e, &n); err != nil {
			l.log.Warn("cannot save an event", "type", e.Type, "err", err)
		}
	}
}

func (l *Log) append(path string, e cache.Event, n *int) error {
	line, err := json.Marshal(e)
	if err != nil {
		return err
	}
	if *n >= api.KeptEvents {
		if err := os.Rename(path, path+".1"); err != nil {
			return err
		}
		*n = 0
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	*n++
	_, err = f.Write(append([]byte("\n"), line...))
	return errors.Join(err, f.Close())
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
	select {
	case <-l.written:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
