package destage

import "slices"

// A relocation needs an LSN of its own, so one that is logged behind a backlog waits for all of it.
// Collection therefore logs relocation notes without data in advance. Such a vacancy takes any data
// of the home map until it is sent, because all of that is older. Unused, it is an empty object.

const (
	// backlogObjects full objects of unsent writes are a backlog.
	backlogObjects = 4
	// vacancySpacing is how many of them there are for each vacancy. Relocation then takes at most
	// a third of the uploads.
	vacancySpacing = 2
)

// vacancies tracks the relocation notes in the queue. Destager.mu guards it.
type vacancies struct {
	lsns   []uint64 // of the notes without data, in order
	behind int64    // payload bytes after the last note
}

func (v *vacancies) push(r *Record) {
	if !r.relocates() {
		v.behind += int64(r.PayloadBytes)
		return
	}
	if v.behind = 0; r.Effect.Relocation == nil {
		v.lsns = append(v.lsns, r.LSN)
	}
}

// drop forgets the vacancies up to lsn.
func (v *vacancies) drop(lsn uint64) {
	n, _ := slices.BinarySearch(v.lsns, lsn+1)
	v.lsns = v.lsns[n:]
}

// Backlogged reports whether so many writes wait to be sent that relocations need vacancies.
func (d *Destager) Backlogged() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.backloggedLocked()
}

func (d *Destager) backloggedLocked() bool { return d.unsent >= backlogObjects*d.env.MaxObjectBytes }

// VacanciesDue returns how many vacancies the end of the backlog lacks.
func (d *Destager) VacanciesDue() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.backloggedLocked() {
		return 0
	}
	return int(min(d.vacancies.behind, d.unsent) / (vacancySpacing * d.env.MaxObjectBytes))
}

// FillVacancy gives r to the first unsent vacancy and returns its LSN, or false if there is none.
func (d *Destager) FillVacancy(r *Relocation) (lsn uint64, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.sent == d.queue.len() {
		return 0, false
	}
	unsent := d.queue.at(d.sent).LSN
	if d.vacancies.drop(unsent - 1); len(d.vacancies.lsns) == 0 {
		return 0, false
	}
	lsn = d.vacancies.lsns[0]
	d.vacancies.drop(lsn)
	d.queue.at(d.sent + int(lsn-unsent)).Effect = &Effect{Relocate: true, Relocation: r}
	return lsn, true
}
