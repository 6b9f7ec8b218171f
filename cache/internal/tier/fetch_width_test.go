package tier_test

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/internal/parttest"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/objectstore"
)

// sharedLink carries one whole frame for each GET, in the order of the requests.
type sharedLink struct {
	mbits    int
	jitter   time.Duration // the mean of what the store adds to the round trip
	accepts  int           // GETs in flight; 0 means any number
	failEach int64         // one in so many GETs fails

	mu            sync.Mutex
	rng           *rand.Rand
	free          time.Time
	ends          []time.Time
	most, refused int
}

func (l *sharedLink) get(n int64) (time.Duration, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now, running := time.Now(), l.ends[:0]
	for _, end := range l.ends {
		if end.After(now) {
			running = append(running, end)
		}
	}
	l.ends = running
	overloaded, unlucky := l.accepts > 0 && len(running) >= l.accepts, l.failEach > 0 && n%l.failEach == 0
	if overloaded || unlucky {
		l.refused++
		return time.Millisecond, objectstore.ErrTransient
	}
	l.free = now.Add(max(l.free.Sub(now), 0) + line*8*time.Microsecond/time.Duration(l.mbits))
	end := l.free.Add(roundTrip + time.Duration(l.rng.ExpFloat64()*float64(l.jitter)))
	l.ends = append(l.ends, end)
	l.most = max(l.most, len(l.ends))
	return end.Sub(now), nil
}

// Each line of the working set lies in an object of its own. A host reads other lines and writes meanwhile.
func TestRefillFollowsTheLink(t *testing.T) {
	const lines, hostLines = 4000, 64
	if fair.MaxRequests(32) < 256 {
		t.Skip("the limit of open files is too low")
	}
	synctest.Test(t, func(t *testing.T) {
		bucket := parttest.NewBucket()
		limited := objectstore.WithLimit(bucket, 32)
		v := parttest.New(t, parttest.Config{Bucket: limited, Bytes: (lines + 32*hostLines + 64) * line, ObjectBytes: 512, CacheBytes: 1 << 30, CheckpointObjects: 1 << 20})
		hostOffset := func(i int) int64 { return int64(lines+32+32*i) * line } // beyond the region around another miss
		var set []uint32
		for i := range uint32(lines) {
			v.Write(int64(i)*line, 512)
			set = append(set, i)
		}
		for i := range hostLines {
			v.Write(hostOffset(i), 512)
		}
		v.Upload()
		bucket.OnPut(func(int64) (time.Duration, error) { return roundTrip, nil })

		for _, c := range []struct {
			name     string
			link     *sharedLink
			lines    int
			rate     float64 // MB/s, at least
			inFlight int     // at most
			read     time.Duration
		}{
			{"100 Mbit/s", &sharedLink{mbits: 100}, 500, 11.5, 26, 135 * time.Millisecond}, // the usual 24, a miss and a hedge
			{"10 Gbit/s", &sharedLink{mbits: 10000}, lines, 240, 194, roundTrip * 5 / 4},
			{"1 Gbit/s", &sharedLink{mbits: 1000}, 1500, 100, 96, roundTrip * 5 / 3},
			{"jitter and rare failures", &sharedLink{mbits: 10000, jitter: 15 * time.Millisecond, failEach: 500}, lines, 100, 194, 0},
			{"a weak store", &sharedLink{mbits: 10000, accepts: 48}, 1500, 55, 48, 0},
		} {
			time.Sleep(time.Hour)
			v.Tier.Drop()
			c.link.rng = rand.New(rand.NewPCG(1, 1))
			bucket.OnGet(c.link.get)
			done := make(chan struct{})
			var host sync.WaitGroup
			var read, upload time.Duration
			if c.read > 0 {
				host.Go(func() { read, upload = runHost(t, v, hostOffset, hostLines, done) })
			}
			began := time.Now()
			v.Must(v.Tier.LoadHot(t.Context(), set[:c.lines]))
			rate := float64(c.lines) * line / 1e6 / time.Since(began).Seconds()
			close(done)
			host.Wait()
			t.Logf("%s: %.0f MB/s, up to %d GETs, %d failed; slowest read %s, upload %s", c.name, rate, c.link.most, c.link.refused, read, upload)
			if rate < c.rate || c.link.most > c.inFlight || c.link.refused > c.lines/20 || read > c.read || upload > roundTrip {
				t.Errorf("%s: want %.0f MB/s with up to %d GETs, reads within %s, and no delay of uploads", c.name, c.rate, c.inFlight, c.read)
			}
		}
	})
}

// runHost alternates misses and uploads, and returns the slowest of each.
func runHost(t *testing.T, v *parttest.Volume, offset func(int) int64, count int, done chan struct{}) (read, upload time.Duration) {
	time.Sleep(roundTrip) // the order of GETs that begin together is random
	for i := range count {
		began := time.Now()
		if err := v.Read(offset(i), 512); err != nil {
			t.Error(err)
		}
		read, began = max(read, time.Since(began)), time.Now()
		v.Write(offset(i), 512)
		if err := v.AwaitUploads(t.Context()); err != nil {
			t.Error(err)
		}
		upload = max(upload, time.Since(began))
		select {
		case <-done:
			return read, upload
		default:
		}
	}
	return read, upload
}
