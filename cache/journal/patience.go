package journal

import "time"

// An entry that nobody waits for (Entry.Patient) waits for others, since a sync costs the same for one and for many: until there are patientBytes, for patientFor at
// most, or until an entry comes that somebody waits for, who is never held up by this.
const (
	patientBytes = 1 << 20
	patientFor   = 2 * time.Millisecond
)

// patience says whether what is queued waits for more. Journal.mu guards it.
type patience struct {
	due   bool        // what is queued is committed now
	ticks bool        // the timer runs
	timer *time.Timer // of Journal.Hurry
}

// queuedLocked decides whether the entry that was just queued, and all before it, are due.
func (j *Journal) queuedLocked(e *Entry) {
	p := &j.patience
	switch {
	case p.due:
	case !e.Patient || j.space.queued >= patientBytes:
		p.due = true
	case !p.ticks:
		p.ticks = true
		if p.timer == nil {
			p.timer = time.AfterFunc(patientFor, j.Hurry)
		} else {
			p.timer.Reset(patientFor)
		}
	}
}

// Hurry has everything that is queued committed now. Whoever waits for a Patient entry after all calls it.
func (j *Journal) Hurry() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.patience.ticks = false
	j.patience.due = j.queue.len() > 0
	if j.patience.due && !j.busy {
		j.wake.Signal()
	}
}
