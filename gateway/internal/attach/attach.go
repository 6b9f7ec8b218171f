// Package attach tracks which disk each initiator port expects at a LUN, so that a reused LUN number
// does not lead its commands to another volume, or to other content of the same one.
//
// The catalogue has a history for each LUN that was unmapped: the original disk, and the ports that
// have identified a later one. Every other port is taken to expect the original, which covers those
// that were disconnected during the change. A node also remembers the ports that it has served.
// Below format level 4 that memory is all there is.
package attach

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/iser/scsi"
)

// maxRemembered bounds the memory of a node. Beyond it, the older half is dropped.
const maxRemembered = 65536

// Tracker holds the attachments of all LUNs. Methods may be called concurrently.
type Tracker struct {
	store  catalog.Store
	emit   func(severity, kind string, volume uuid.UUID, text string)
	saving jobs.Task

	mu        sync.Mutex     // guards what follows
	published *catalog.State // the catalogue that Reconcile saw last
	view      view           // the newest catalogue seen, which may be newer
	memory    map[key]memo
	sequence  uint64
}

// view is a catalogue, with the questions that a Tracker asks of it.
type view struct{ *catalog.State }

// key is an initiator port at a LUN.
type key struct {
	at catalog.LUNAddress
	port
}

// memo is an expected disk that only this node knows of.
type memo struct {
	disk uuid.UUID
	// identified marks an attachment that is not saved yet. Otherwise the catalogue takes precedence.
	identified bool
	sequence   uint64
}

// New returns a Tracker that reports refusals to emit.
func New(store catalog.Store, emit func(severity, kind string, volume uuid.UUID, text string)) *Tracker {
	return &Tracker{
		store: store, emit: emit,
		published: new(catalog.State), view: view{new(catalog.State)}, memory: map[key]memo{},
	}
}

// Reconcile adopts a catalogue, which the caller must not modify. Call it before mapping its LUNs.
func (t *Tracker) Reconcile(state *catalog.State) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.published = state
	t.adoptLocked(view{state})
	t.saving.Raise()
}

func (t *Tracker) adoptLocked(v view) {
	if v.Revision >= t.view.Revision {
		t.view = v
	}
}

// LUN returns the tracker of a LUN as of the last Reconcile. Results are equal while its disk stays.
func (t *Tracker) LUN(target string, number uint16) scsi.AttachTracker {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := catalog.LUNAddress{Target: target, Number: number}
	return mapping{t, at, t.published.DiskAt(at)}
}

// Revision returns the product revision of a LUN as of the last Reconcile. It begins at 1, and follows
// the LUN's generation. Linux keeps the value that it read when it created a device, so a host can
// tell that the device is outdated.
func (t *Tracker) Revision(target string, number uint16) string {
	const highest = 9999 // the field has four characters
	t.mu.Lock()
	defer t.mu.Unlock()
	generation := t.published.LUNGeneration(catalog.LUNAddress{Target: target, Number: number})
	return strconv.FormatUint(generation%highest+1, 10)
}

// Schedule adds the job that saves what a change of the LUN map has made worth saving, and what a
// command has failed to save.
func (t *Tracker) Schedule(term *jobs.Term) {
	term.Add(&t.saving, jobs.Job{Name: "attachment-save", Retry: 100 * time.Millisecond, MaxRetry: 10 * time.Second, Run: func(context.Context) error {
		t.mu.Lock()
		due := len(t.dueLocked(t.view)) > 0
		t.mu.Unlock()
		if !due {
			return nil
		}
		return t.sync()
	}})
}

// recorded returns the disk that the catalogue lists for a port.
func (v view) recorded(k key) (uuid.UUID, bool) {
	if h := v.LUNHistory(k.at); h != nil {
		for _, a := range h.Attachments {
			if (port{a.Initiator, a.ISID}) == k.port {
				return a.Disk, true
			}
		}
	}
	return uuid.Nil, false
}

// original returns the disk that unlisted ports expect at a LUN that presents current.
func (v view) original(at catalog.LUNAddress, current uuid.UUID) uuid.UUID {
	if h := v.LUNHistory(at); h != nil {
		return h.Original
	}
	return current
}

// dueLocked returns the memos without which a restarted or another node would decide differently.
func (t *Tracker) dueLocked(v view) map[key]memo {
	due := map[key]memo{}
	if !v.KeepsLUNHistories() {
		return due
	}
	for k, m := range t.memory {
		current := v.DiskAt(k.at)
		_, recorded := v.recorded(k)
		switch {
		case k.transient():
		case m.identified:
			due[k] = m
		case recorded:
			delete(t.memory, k) // superseded
		case current == uuid.Nil && v.LUNHistory(k.at) == nil: // forgotten
		case m.disk != v.original(k.at, current), m.disk != current && k.mayBeNew() && !k.changesISID():
			due[k] = m
		}
	}
	return due
}

// sync saves the memos that are due, and catches up with what other nodes have saved.
func (t *Tracker) sync() error {
	unchanged := errors.New("unchanged")
	var saved map[key]memo
	state, err := t.store.Update(func(s *catalog.State) error {
		v := view{s}
		t.mu.Lock()
		saved = t.dueLocked(v)
		t.mu.Unlock()
		for k, m := range saved {
			s.Attach(k.at, v.DiskAt(k.at), catalog.Attachment{Initiator: k.initiator, ISID: k.isid, Disk: m.disk})
		}
		if len(saved) == 0 {
			return unchanged
		}
		return nil
	})
	if err != nil && !errors.Is(err, unchanged) {
		return err
	}
	v := view{&state}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.adoptLocked(v)
	for k, m := range saved {
		if t.memory[k] == m {
			delete(t.memory, k)
		}
	}
	return nil
}

func (t *Tracker) rememberLocked(k key, disk uuid.UUID, identified bool) {
	t.sequence++
	t.memory[k] = memo{disk, identified, t.sequence}
	if len(t.memory) > maxRemembered {
		maps.DeleteFunc(t.memory, func(_ key, m memo) bool { return m.sequence+maxRemembered/2 <= t.sequence })
	}
}

// expectedLocked returns the disk that a port is known to expect.
func (t *Tracker) expectedLocked(k key) (uuid.UUID, bool) {
	m, remembered := t.memory[k]
	if disk, ok := t.view.recorded(k); ok && !m.identified {
		return disk, true
	}
	return m.disk, remembered
}

// mapping implements scsi.AttachTracker for one disk at one LUN.
type mapping struct {
	t    *Tracker
	at   catalog.LUNAddress
	disk uuid.UUID
}

// keys returns a session's port, and the port under which it is found again after a reconnect.
func (m mapping) keys(n scsi.Nexus) (exact, lasting key) {
	p := portOf(n)
	return key{m.at, p}, key{m.at, p.lasting()}
}

// Attachment implements scsi.AttachTracker.
func (m mapping) Attachment(ctx context.Context, n scsi.Nexus) scsi.Attachment {
	known, durable := m.lookup(n)
	if known == scsi.AttachedHere || !durable {
		return known
	}
	// The port may just have attached the disk through another node. If that cannot be checked,
	// the refusal stands.
	scsi.WillWait(ctx)
	if m.t.sync() == nil {
		known, _ = m.lookup(n)
	}
	return known
}

// lookup decides by what this node knows, and reports whether the catalogue keeps attachments.
func (m mapping) lookup(n scsi.Nexus) (_ scsi.Attachment, durable bool) {
	t := m.t
	exact, lasting := m.keys(n)
	t.mu.Lock()
	defer t.mu.Unlock()
	durable = t.view.KeepsLUNHistories()
	disk, seen := t.expectedLocked(exact)
	if !seen {
		var ok bool
		if disk, ok = t.expectedLocked(lasting); !ok {
			disk = t.view.original(m.at, m.disk)
		}
	}
	switch {
	case disk == m.disk:
		m.seenLocked(exact, disk)
		m.seenLocked(lasting, disk)
		return scsi.AttachedHere, durable
	case !seen && exact.mayBeNew():
		return scsi.AttachedUnknown, durable
	}
	return scsi.AttachedElsewhere, durable
}

// seenLocked remembers a port of which nothing is known yet.
func (m mapping) seenLocked(k key, disk uuid.UUID) {
	if _, ok := m.t.expectedLocked(k); !ok {
		m.t.rememberLocked(k, disk, false)
	}
}

// Attach implements scsi.AttachTracker. A full disk must not keep a host from its volume, so the
// attachment counts on this node even if it cannot be saved yet.
func (m mapping) Attach(ctx context.Context, n scsi.Nexus) {
	t := m.t
	exact, lasting := m.keys(n)
	t.mu.Lock()
	durable := t.view.KeepsLUNHistories()
	t.rememberLocked(exact, m.disk, durable)
	t.rememberLocked(lasting, m.disk, durable)
	t.mu.Unlock()
	if !durable {
		return
	}
	scsi.WillWait(ctx)
	if t.sync() != nil {
		t.saving.Raise()
	}
}

// Refused implements scsi.AttachTracker.
func (m mapping) Refused(n scsi.Nexus) {
	t := m.t
	exact, _ := m.keys(n)
	t.mu.Lock()
	m.seenLocked(exact, t.view.original(m.at, uuid.Nil)) // it is not new when it reconnects
	state := t.view.State
	t.mu.Unlock()
	t.saving.Raise()
	var volume uuid.UUID
	if target := state.Target(m.at.Target); target != nil && target.LUN(m.at.Number) != nil {
		volume = target.LUN(m.at.Number).Volume
	}
	t.emit("warning", "stale_lun_refused", volume, fmt.Sprintf(
		"initiator %s is refused at LUN %d of %s because it may expect the disk or the content that this number had before: "+
			"on that host, unmount the disk, and then remove the old device and scan again, or log out and in", n.InitiatorName, m.at.Number, m.at.Target))
}
