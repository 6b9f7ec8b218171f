package charts

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
)

// Lengths in seconds.
const (
	fine   = 60
	coarse = 1800
	day    = 86400

	// MaxSeconds is the longest period of a query.
	MaxSeconds = 30 * day
)

// Step is the interval at which Flush is to be called.
const Step = fine * time.Second

// keptDays is the number of days with files, by step. It includes today.
var keptDays = map[int64]int64{fine: 3, coarse: 32}

type fileID struct {
	node           uuid.UUID
	step, day, run int64
}

func (id fileID) String() string { return fmt.Sprintf("%s_%d_%d_%d", id.node, id.step, id.day, id.run) }

func parseName(name string) (id fileID, ok bool) {
	node, rest, _ := strings.Cut(name, "_")
	id.node, _ = uuid.Parse(node) // the comparison below catches errors
	_, _ = fmt.Sscanf(strings.ReplaceAll(rest, "_", " "), "%d %d %d", &id.step, &id.day, &id.run)
	return id, id.String() == name && keptDays[id.step] > 0
}

func (id fileID) current(now int64) bool {
	return id.day <= now/day && id.day > now/day-keptDays[id.step]
}

// index lists the frames of each file.
type index map[fileID][]frame

func (x index) size(id fileID) int64 {
	if frames := x[id]; len(frames) > 0 {
		return frames[len(frames)-1].end()
	}
	return 0
}

func (x index) inOrder() []fileID {
	return slices.SortedFunc(maps.Keys(x), func(a, b fileID) int {
		return cmp.Or(cmp.Compare(a.day, b.day), cmp.Compare(a.run, b.run), cmp.Compare(a.step, b.step), slices.Compare(a.node[:], b.node[:]))
	})
}

type nodeStep struct {
	node uuid.UUID
	n    int64
}

// summed returns the half hours that have a frame, as far back as minutes are kept.
func (x index) summed() map[nodeStep]bool {
	days, done := map[int64]bool{}, map[nodeStep]bool{}
	for id := range x {
		days[id.day] = days[id.day] || id.step == fine
	}
	for id, frames := range x {
		if id.step == coarse && days[id.day] {
			for _, f := range frames {
				done[nodeStep{id.node, f.at / coarse}] = true
			}
		}
	}
	return done
}

// Store is a node's copy of the charts of its site. One goroutine calls Load, Flush and CopyFrom.
// The other methods may be called concurrently.
type Store struct {
	complete atomic.Int64 // in Unix seconds; 0 until Complete is called
	dir      string
	node     uuid.UUID
	run      int64
	tidied   int64 // the half hour of the last expiry and summing

	mu    sync.Mutex // guards changes of what follows; never held across I/O
	files index
	err   error // of the last Flush that had records
}

// NewStore does no I/O.
func NewStore(dir string, node uuid.UUID) *Store {
	return &Store{dir: dir, node: node, run: time.Now().UnixNano(), files: index{}}
}

func (s *Store) path(id fileID) string { return filepath.Join(s.dir, id.String()) }

func (s *Store) snapshot() (index, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.files), s.err
}

// Load indexes the files that it can read.
func (s *Store) Load() error {
	entries, err := os.ReadDir(s.dir)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	files := index{}
	for _, e := range entries {
		if id, ok := parseName(e.Name()); ok {
			var failed error
			files[id], failed = scanFile(s.path(id))
			s.run, err = max(s.run, id.run+1), cmp.Or(err, failed)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files = files
	return err
}

func scanFile(path string) ([]frame, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	return scan(f, 0, info.Size()), nil
}

// extend appends frames to a file, over whatever a failed write has left.
func (s *Store) extend(id fileID, data []byte) error {
	size := s.files.size(id)
	if size == 0 {
		_ = os.Mkdir(s.dir, 0o700) // OpenFile reports a failure
	} else if info, err := os.Stat(s.path(id)); err != nil || info.Size() < size {
		s.run++
		return errors.Join(fmt.Errorf("%s was deleted or truncated", s.path(id)), s.Load())
	}
	f, err := os.OpenFile(s.path(id), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.WriteAt(data, size); err != nil {
		return err
	}
	added := scan(f, size, size+int64(len(data)))
	if len(added) == 0 {
		return fmt.Errorf("%s: damaged frame at offset %d", id, size)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files[id] = append(s.files[id], added...)
	return nil
}

func (s *Store) write(step, at int64, r records) error {
	return s.extend(fileID{s.node, step, at / day, s.run}, r.encode(at-at%step))
}

// Flush stores what a Recorder has collected, as the step that contains at.
func (s *Store) Flush(r *Recorder, at time.Time) (err error) {
	now, taken := at.Unix(), r.take()
	if len(taken) == 0 && s.err != nil { // an idle node must also learn when the failure ends
		taken = records{}
		taken.merge(keyOf(Site), new(Values))
	}
	if len(taken) > 0 {
		if err = s.write(fine, now, taken); err != nil {
			r.Discard()
		}
		s.mu.Lock()
		s.err = err
		s.mu.Unlock()
	}
	if now/coarse != s.tidied {
		s.tidied = now / coarse
		err = errors.Join(err, s.sum(now), s.expire(fine, now), s.expire(coarse, now))
	}
	return err
}

// sum writes this node's finished half hours. It reads them back, so a crash loses none.
func (s *Store) sum(now int64) (err error) {
	done, sums := s.files.summed(), map[int64]records{}
	for _, id := range s.files.inOrder() {
		if id.node != s.node || id.step != fine {
			continue
		}
		for _, f := range s.files[id] {
			n := f.at / coarse
			if n >= now/coarse || done[nodeStep{id.node, n}] {
				continue
			}
			if sums[n] == nil {
				sums[n] = records{}
			}
			data, failed := s.read(id, f.recordAt(0), f.end())
			err = cmp.Or(err, failed)
			for b := range slices.Chunk(data, recordBytes) {
				if key, v, ok := decodeRecord(b); ok {
					sums[n].merge(key, &v)
				}
			}
		}
	}
	for _, n := range slices.Sorted(maps.Keys(sums)) {
		err = cmp.Or(err, s.write(coarse, n*coarse, sums[n]))
	}
	return err
}

func (s *Store) read(id fileID, from, to int64) ([]byte, error) {
	f, err := os.Open(s.path(id))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data := make([]byte, to-from)
	if _, err := f.ReadAt(data, from); err != nil {
		return nil, err
	}
	return data, nil
}

// expire deletes a day only to make room for another, so a wrong clock does not erase the charts.
func (s *Store) expire(step, now int64) error {
	days := map[int64][]fileID{}
	for id := range s.files {
		if id.step == step {
			days[id.day] = append(days[id.day], id)
		}
	}
	for _, d := range slices.Sorted(maps.Keys(days)) {
		if int64(len(days)) <= keptDays[step] || days[d][0].current(now) {
			continue
		}
		for _, id := range days[d] {
			if err := os.Remove(s.path(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			s.mu.Lock()
			delete(s.files, id)
			s.mu.Unlock()
		}
		delete(days, d)
	}
	return nil
}
