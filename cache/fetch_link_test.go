package cache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/internal/transfer"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
)

// thinDownlink is a bucket whose downloads share a link equally, as TCP connections do. It needs simulated time.
type thinDownlink struct {
	objectstore.Bucket
	mbits   int
	carried atomic.Int64 // bytes, including those of cancelled GETs

	mu   sync.Mutex
	free time.Time
}

func (l *thinDownlink) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	const packet = 32 << 10
	n, err := l.Bucket.GetRange(ctx, key, off, into)
	if err != nil {
		return n, err
	}
	err = backoff.Sleep(ctx, roundTrip)
	for left := n; left > 0 && err == nil; left -= packet {
		l.mu.Lock()
		wait := max(time.Until(l.free), 0) + time.Duration(min(left, packet)*8000/l.mbits)
		l.free = time.Now().Add(wait)
		l.mu.Unlock()
		l.carried.Add(int64(min(left, packet)))
		err = backoff.Sleep(ctx, wait)
		transfer.WatchOf(ctx).Advance()
	}
	if err != nil {
		return 0, errors.Join(objectstore.ErrTransient, err)
	}
	return n, nil
}

const (
	backupCommand = 1 << 20 // as in QEMU's backup job, which has 64 in flight
	backupBytes   = 96 << 20
	// The disk beside the backups has data at the start of each region.
	otherRegions, otherRegion = 256, 4 << 20
)

// backupSite has three disks to back up, and another one.
type backupSite struct {
	*guestSite
	disks []uuid.UUID
	other uuid.UUID
}

func newBackupSite(s *guestSite) *backupSite {
	b, n := &backupSite{guestSite: s}, s.node(-1)
	defer n.stop()
	store := func(pieces, bytes, stride int64) uuid.UUID {
		v := create(s.t, n.Engine, VolumeConfig{ID: uuid.New(), Name: "disk", SizeBytes: pieces * stride, BlockSize: 512, Policy: DefaultPolicy, Bucket: s.bucket})
		for i := range pieces {
			put(s.t, v, i*stride, bytes, 7)
		}
		succeed(s.t, v.Wait(s.t.Context(), Object))
		return v.ID()
	}
	for range 3 {
		b.disks = append(b.disks, store(backupBytes>>19, 512<<10, 512<<10))
	}
	b.other = store(otherRegions, 64<<10, otherRegion)
	return b
}

// backups is a load on a link. The readers are spread over the nodes.
type backups struct{ mbits, nodes, readers, depth int }

func (b backups) String() string {
	return fmt.Sprintf("%d Mbit/s, %d nodes, %d readers, depth %d", b.mbits, b.nodes, b.readers, b.depth)
}

type backupResult struct {
	received, carried int64
	took              time.Duration
	slowestCommand    time.Duration   // with its retries
	misses            []time.Duration // of the other disk
}

// run reads the disks, and retries a command that ends with BUSY, as hosts do. Meanwhile the first node
// has a small miss on the other disk each second.
func (s *backupSite) run(b backups) (r backupResult) {
	link := &thinDownlink{Bucket: hiddenLists{s.bucket}, mbits: b.mbits}
	var nodes []*guestNode
	for range b.nodes {
		n := s.node(0)
		defer n.stop()
		n.limited = objectstore.WithLimit(link, 32)
		nodes = append(nodes, n)
	}
	other := nodes[0].restore(s.other)
	var disks []*Volume
	for i := range b.readers {
		disks = append(disks, nodes[i%b.nodes].restore(s.disks[i]))
	}
	time.Sleep(time.Second)
	link.carried.Store(0)

	began := time.Now()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Hour)
	defer cancel()
	var mu sync.Mutex
	var readers, misses sync.WaitGroup
	for _, v := range disks {
		readers.Go(func() {
			slots := make(chan struct{}, b.depth)
			for off := int64(0); off < backupBytes; off += backupCommand {
				slots <- struct{}{}
				time.Sleep(commandTime)
				readers.Go(func() {
					took := s.readWithRetries(ctx, v, off, backupCommand)
					<-slots
					mu.Lock()
					defer mu.Unlock()
					r.received, r.slowestCommand = r.received+backupCommand, max(r.slowestCommand, took)
				})
			}
		})
	}
	var done atomic.Bool
	misses.Go(func() {
		for i := int64(0); i < otherRegions && !done.Load(); i++ {
			time.Sleep(time.Second)
			r.misses = append(r.misses, s.readWithRetries(ctx, other, (otherRegions-1-i)*otherRegion, 4096))
		}
	})
	readers.Wait()
	r.took = time.Since(began)
	done.Store(true)
	misses.Wait()
	time.Sleep(time.Minute) // whatever is still in flight counts too
	r.carried = link.carried.Load()
	return r
}

// hiddenLists keeps a node from loading the working sets that an earlier one has stored.
type hiddenLists struct{ objectstore.Bucket }

func (b hiddenLists) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	if isWorkingSet(prefix) {
		return nil, nil
	}
	return b.Bucket.List(ctx, prefix, after, limit)
}

func (s *backupSite) readWithRetries(ctx context.Context, v *Volume, off, n int64) time.Duration {
	for began := time.Now(); ; time.Sleep(commandTime) {
		b, err := v.Read(ctx, off, n)
		if errors.Is(err, ErrBusy) {
			continue
		}
		if err != nil {
			s.t.Error(err)
		} else {
			b.Release()
		}
		return time.Since(began)
	}
}

func (s *backupSite) check(b backups) {
	r := s.run(b)
	share := float64(r.received) / float64(r.carried)
	used := float64(r.received) * 8 / 1e6 / r.took.Seconds() / float64(b.mbits)
	miss := slices.Max(r.misses)
	s.t.Logf("%v: received %.0f %% of the downloads, and %.0f %% of the link's rate; slowest command %.1f s; slowest small miss %.2f s",
		b, 100*share, 100*used, r.slowestCommand.Seconds(), miss.Seconds())
	if share < 0.8 || used < 0.8 {
		s.t.Errorf("%v: want at least 80 %% of both", b)
	}
	// A command waits for those before it, and may have to be repeated once when its turn comes.
	if queue := time.Duration(b.readers * b.depth * backupCommand * 8000 / b.mbits); r.slowestCommand > queue*5/4+30*time.Second {
		s.t.Errorf("%v: retries lose their place, because the whole queue takes only %s", b, queue)
	}
	if b.mbits == 50 && miss > 1500*time.Millisecond {
		s.t.Errorf("%v: want small misses within 1.5 s", b)
	}
}

func TestBackupsOverAThinLink(t *testing.T) {
	withGuests(t, func(t *testing.T, s *guestSite) {
		site := newBackupSite(s)
		for _, b := range []backups{
			{12, 1, 1, 1}, {12, 1, 1, 96}, {12, 1, 2, 8}, {12, 3, 3, 32},
			{50, 1, 1, 8}, {50, 1, 3, 64}, {50, 3, 3, 24}, {50, 3, 3, 64},
		} {
			site.check(b)
		}
	})
}

func TestBackupsOverAThinLinkAtAnyDepth(t *testing.T) {
	testtier.Long.Only(t)
	withGuests(t, func(t *testing.T, s *guestSite) {
		site := newBackupSite(s)
		for _, mbits := range []int{12, 50} {
			for _, depth := range []int{1, 4, 16, 32, 64, 96} {
				site.check(backups{mbits, 1, 1, depth})
				site.check(backups{mbits, 1, 3, depth})
				site.check(backups{mbits, 3, 3, depth})
			}
		}
	})
}
