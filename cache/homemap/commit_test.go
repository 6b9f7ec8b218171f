package homemap

import (
	"errors"
	"runtime"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
)

// commits returns how many transactions the store has synced.
func commits(s *Badger) uint64 {
	s.write.Lock()
	defer s.write.Unlock()
	if len(s.chain) == 0 {
		return 0
	}
	return s.chain[len(s.chain)-1].number
}

func awaitQueued(s *Badger, n int) {
	for queued := 0; queued < n; runtime.Gosched() {
		s.queue.mu.Lock()
		queued = len(s.queue.waiting)
		s.queue.mu.Unlock()
	}
}

// holdCommit starts a commit and keeps it from ending until release is called.
func holdCommit(t *testing.T, s *Badger) (release func()) {
	held, resume, free := make(chan struct{}), make(chan struct{}), s.free
	hold := sync.OnceFunc(func() { close(held); <-resume })
	s.free = func() (int64, error) { hold(); return free() }
	var first sync.WaitGroup
	first.Go(func() { put(t, s, uuid.Max, Record{Pages, 1, []byte("x")}) })
	<-held
	return func() { close(resume); first.Wait() }
}

func TestSavesShareOneSync(t *testing.T) {
	const volumes = 300
	dir, pages := t.TempDir(), smallCache(64<<20)
	s := mustOpenBadger(t, dir)
	maps := make([]*Map, volumes)
	for i := range maps {
		m, err := Open(s, uuid.UUID{byte(i), byte(i >> 8), 1}, Options{Cache: pages})
		if err == nil {
			err = errors.Join(m.Reset(), m.Insert(extent.Extent{Start: 8, Sectors: 8, LSN: uint64(i + 1), Kind: extent.Data}))
		}
		if maps[i] = m; err != nil {
			t.Fatal(err)
		}
	}
	if n := commits(s); n != 0 {
		t.Errorf("opening and emptying new maps took %d syncs", n)
	}
	release := holdCommit(t, s)
	var saves sync.WaitGroup
	for i, m := range maps {
		saves.Go(func() {
			if err := m.Checkpoint(ctx, Checkpoint{Position: Position{LSN: uint64(i + 1)}}); err != nil {
				t.Error(err)
			}
		})
	}
	awaitQueued(s, volumes)
	release()
	saves.Wait()
	if n := commits(s) - 1; n != 1 {
		t.Errorf("%d saves took %d syncs", volumes, n)
	}
	s.Close()
	s = mustOpenBadger(t, dir)
	defer s.Close()
	for i, old := range maps {
		m, err := Open(s, old.volume, Options{Cache: pages})
		if err != nil {
			t.Fatal(err)
		}
		c, _ := m.Position()
		if got, err := m.Lookup(0, 64, nil); err != nil || len(got) != 1 || got[0].LSN != uint64(i+1) || c.LSN != got[0].LSN {
			t.Fatalf("volume %d at %+v has %+v: %v", i, c, got, err)
		}
	}
}

func TestFailedCommitFailsAllItsBatches(t *testing.T) {
	s := mustOpenBadger(t, t.TempDir())
	defer s.Close()
	free := int64(1 << 40)
	s.free = func() (int64, error) { defer func() { free = 300 << 20 }(); return free, nil }
	release := holdCommit(t, s)
	var all sync.WaitGroup
	for i, urgent := range []bool{false, false, true, false} {
		all.Go(func() {
			id := uuid.UUID{byte(i)}
			err := s.Apply(id, &Batch{Records: []Record{{Meta, 0, []byte("x")}}, urgent: urgent})
			if _, stored, _ := s.Get(id, Meta, 0, nil); stored != urgent || errors.Is(err, ErrNoSpace) == urgent {
				t.Errorf("batch %d: stored %v: %v", i, stored, err)
			}
		})
		awaitQueued(s, i+1)
	}
	release()
	all.Wait()
}

func TestDropLetsOtherVolumesWork(t *testing.T) {
	s := mustOpenBadger(t, t.TempDir())
	defer s.Close()
	records, other := []Record{{Meta, 0, []byte("m")}, {Presence, 0, []byte("b")}}, uuid.UUID{7}
	for i := range uint64(3 * dropRecords) {
		records = append(records, Record{Pages, i, []byte("p")})
	}
	put(t, s, volume, records...)
	count := func(table Table) (n int) {
		if err := s.Scan(volume, table, 0, true, func(uint64, []byte) (bool, error) { n++; return true, nil }); err != nil {
			t.Error(err)
		}
		return n
	}
	// Another volume's write arrives during the first batch of the drop, and is durable before the second.
	calls, free := 0, s.free
	var write sync.WaitGroup
	s.free = func() (int64, error) {
		switch calls++; calls {
		case 2:
			write.Go(func() { put(t, s, other, Record{Meta, 0, []byte("m")}) })
			awaitQueued(s, 1)
		case 4:
			if _, ok, err := s.Get(other, Meta, 0, nil); !ok || count(Meta) != 0 || count(Pages) < 2*dropRecords {
				t.Errorf("other volume stored: %v (%v); %d meta records and %d pages are left", ok, err, count(Meta), count(Pages))
			}
		}
		return free()
	}
	if err := s.Drop(volume); err != nil {
		t.Fatal(err)
	}
	write.Wait()
	if left := count(Meta) + count(Presence) + count(Pages); left != 0 || calls != 6 {
		t.Errorf("%d records are left after %d calls", left, calls)
	}
}
