package audit

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

const (
	// maxBacklog bounds the entries that wait for the disk, in bytes. That is about 12,000 ordinary ones.
	maxBacklog = 4 << 20
	// stallAfter is how long one write may take before it is a fault.
	stallAfter = 10 * time.Second
)

// The entry that takes the place of lost ones. Its Omitted counts them.
const (
	lossPrincipal = "@gateway"
	lossAction    = "auditEntriesLost"
)

var errBacklogFull = errors.New("too many entries are waiting for the disk")

// waiting is an entry that is not in the file yet.
type waiting struct {
	entry api.AuditEntry
	line  []byte
	done  chan error // gets the result of the first attempt
}

func encode(e api.AuditEntry) waiting {
	line, _ := json.Marshal(e) // strings and a current time always encode
	return waiting{e, append(line, '\n'), make(chan error, 1)}
}

// enqueue returns an error unless w is durable. It waits for at most writeTimeout, and not at all
// behind a write that has already taken as long. A full backlog refuses the newest entry, so that
// no caller can displace an earlier one.
func (l *Log) enqueue(w waiting) error {
	l.mu.Lock()
	err := l.hungLocked(writeTimeout)
	if l.backlogBytes+len(w.line) > maxBacklog {
		err = errBacklogFull
		l.loseLocked(1)
	} else {
		l.recordLossLocked()
		l.pushLocked(w)
	}
	l.startLocked()
	l.mu.Unlock()
	if err != nil {
		return err
	}
	select {
	case err = <-w.done:
		return err
	case <-time.After(writeTimeout):
		return fmt.Errorf("the disk has not answered for %v", writeTimeout)
	}
}

func (l *Log) pushLocked(w waiting) {
	l.backlog, l.backlogBytes = append(l.backlog, w), l.backlogBytes+len(w.line)
}

func (l *Log) loseLocked(entries int) {
	l.lost, l.unrecorded = l.lost+uint64(entries), l.unrecorded+entries
}

func (l *Log) recordLossLocked() {
	if l.unrecorded > 0 {
		l.pushLocked(encode(api.AuditEntry{
			Time: time.Now().UTC(), Node: l.node, Principal: lossPrincipal, Role: api.RoleAdmin, Action: lossAction, Outcome: "lost", Omitted: l.unrecorded,
		}))
		l.unrecorded = 0
	}
}

func (l *Log) hungLocked(limit time.Duration) error {
	if l.idle != nil && time.Since(l.writeBegan) >= limit {
		return fmt.Errorf("the disk has not answered for %v", limit)
	}
	return nil
}

// startLocked starts the only writer, unless it is running or has nothing to do.
func (l *Log) startLocked() {
	if len(l.backlog) == 0 {
		l.recordLossLocked()
	}
	if l.idle == nil && len(l.backlog) > 0 {
		l.idle, l.writeBegan = make(chan struct{}), time.Now()
		go func() {
			for l.writeBacklog() {
			}
		}()
	}
}

// writeBacklog appends all waiting entries with one sync, and reports whether to continue.
func (l *Log) writeBacklog() bool {
	l.files <- struct{}{}
	defer func() { <-l.files }()
	l.mu.Lock()
	batch := slices.Clip(l.backlog)
	l.writeBegan = time.Now()
	l.mu.Unlock()
	var text []byte
	for _, w := range batch {
		text = append(text, w.line...)
	}
	n, synced, err := l.append(text)
	// A line that lacks only its line break is whole: the next write adds one.
	written := batch[:bytes.Count(text[:min(n+1, len(text))], []byte{'\n'})]

	l.mu.Lock()
	defer l.mu.Unlock()
	l.failure = err
	if err != nil {
		batch = l.backlog // later entries get no attempt of their own
	}
	for _, w := range batch {
		select {
		case w.done <- err:
		default: // it has had a result
		}
	}
	for _, w := range written {
		if l.backlogBytes -= len(w.line); l.view != nil {
			l.view.add(w.entry)
		}
		// After a failed sync an entry may or may not last. Repeating it could fill the disk.
		if !synced && w.entry.Action == lossAction {
			l.unrecorded += w.entry.Omitted
		} else if !synced {
			l.loseLocked(1)
		}
	}
	l.backlog = slices.Clone(l.backlog[len(written):])
	if err == nil {
		l.recordLossLocked()
	}
	if err == nil && len(l.backlog) > 0 {
		return true
	}
	close(l.idle)
	l.idle = nil
	return false
}

// Retry begins to write the entries that a failure has left waiting. It does not block.
func (l *Log) Retry() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.startLocked()
}

// Flush makes a last attempt before a stop, for at most two seconds, and logs how many entries are
// still missing from the file.
func (l *Log) Flush() {
	l.mu.Lock()
	l.startLocked()
	idle := l.idle
	l.mu.Unlock()
	if idle == nil {
		return
	}
	select {
	case <-idle:
	case <-time.After(writeTimeout):
	}
	l.mu.Lock()
	missing := l.unrecorded
	for _, w := range l.backlog {
		if w.entry.Action == lossAction {
			missing += w.entry.Omitted
		} else {
			missing++
		}
	}
	l.mu.Unlock()
	if missing > 0 {
		l.log.Error("the audit log lacks entries, which are only in the process log", "entries", missing)
	}
}

// Dropped returns how many entries the backlog has refused, or a failed sync may have lost.
func (l *Log) Dropped() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lost
}

// Fault returns why entries are not reaching the file, or nil.
func (l *Log) Fault() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return cmp.Or(l.hungLocked(stallAfter), l.failure)
}
