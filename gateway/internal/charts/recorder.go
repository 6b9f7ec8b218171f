package charts

import (
	"sync"
	"time"

	"github.com/google/uuid"
)

// Recorder collects the current step in memory. It never waits for the disk. The zero value is empty.
type Recorder struct {
	mu      sync.Mutex
	pending records
	day     int64
	stored  map[uuid.UUID]int64 // as last recorded on that day
}

func (r *Recorder) addLocked(volume uuid.UUID, v *Values) {
	if r.pending == nil {
		r.pending = records{}
	}
	r.pending.merge(keyOf(volume), v)
}

// Add records a few seconds of a volume, and adds them to the site. Add the sum of DirtyBytes
// to the Site separately, because it is a peak.
func (r *Recorder) Add(volume uuid.UUID, v Values) {
	if v == (Values{}) {
		return
	}
	v[PeakLatency] = max(v[PeakLatency], v[ReadTime]/max(1, v[ReadCount]), v[WriteTime]/max(1, v[WriteCount]))
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.addLocked(volume, &v); volume != Site {
		r.addLocked(Site, &v)
	}
}

// SetStored records the space in the bucket if it has changed, and once a day.
func (r *Recorder) SetStored(volume uuid.UUID, bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if today := time.Now().Unix() / day; r.stored == nil || today != r.day {
		r.day, r.stored = today, map[uuid.UUID]int64{}
	}
	if last, known := r.stored[volume]; !known || last != bytes {
		r.stored[volume] = bytes
		r.addLocked(volume, &Values{storedBytes: float32(bytes + 1)})
	}
}

func (r *Recorder) take() (taken records) {
	r.mu.Lock()
	defer r.mu.Unlock()
	taken, r.pending = r.pending, nil
	return taken
}

// Discard forgets everything, for a step that is not stored.
func (r *Recorder) Discard() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pending, r.stored = nil, nil
}
