package mirror

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore"
)

// startLimited replaces the mirror with one whose rate the caller can change.
func (r *rig) startLimited(bytesPerSecond int64) *atomic.Int64 {
	rate := new(atomic.Int64)
	rate.Store(bytesPerSecond)
	r.set.Remove(r.mirror)
	r.mirror = r.set.Add(Config{Name: "second", From: r.from, To: r.to, DeleteAfter: deleteAfter, Secret: []byte("secret"), Rate: rate.Load})
	return rate
}

func TestRateLimitsTheFirstCopy(t *testing.T) {
	const limit, seconds = 64 << 10, 10
	run(t, nil, func(r *rig) {
		r.set.Remove(r.mirror)
		v, w := r.create("v"), r.create("w")
		r.write(v, 60)
		r.write(w, 60)
		rate := r.startLimited(limit)
		time.Sleep(seconds * time.Second)
		if n := r.mirror.Uploaded.Load(); n > (seconds+1)*limit || n < (seconds-3)*limit {
			t.Errorf("%d bytes in %d s, with a limit of %d a second", n, seconds, limit)
		}
		rate.Store(0)
		began := time.Now()
		if r.wait(v, w); time.Since(began) > 5*time.Second {
			t.Errorf("without the limit, the rest took %s", time.Since(began))
		}
		r.rehearse(v.ID(), cache.RestoreOptions{})
	})
}

func TestLowRateDelaysOnlyTheMirror(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.startLimited(64 << 10)
		r.must(r.mirror.Wait(r.ctx, v.ID()))
		for range 30 { // four times the rate
			began := time.Now()
			if r.write(v, 8); time.Since(began) > time.Second/2 {
				t.Fatalf("an upload to the first bucket took %s", time.Since(began))
			}
			time.Sleep(time.Until(began.Add(time.Second)))
		}
		if s := r.mirror.Status(v.ID()); s.Lag < 15*time.Second || s.LSN >= v.Uploaded().LSN || s.Err != nil {
			t.Errorf("status %+v with a rate below that of the writes", s)
		}

		// A switch must save what only this node's memory may still have.
		began := time.Now()
		r.mirror.Hold(r.ctx, v.ID())()
		if s := r.mirror.Status(v.ID()); s.LSN < v.Uploaded().LSN || time.Since(began) > 10*time.Second {
			t.Errorf("status %+v after a hold that took %s", s, time.Since(began))
		}
		r.rehearse(v.ID(), cache.RestoreOptions{})
	})
}

// timed gives the puts of log objects a duration, and records how many are in flight at most.
type timed struct {
	objectstore.Bucket
	takes time.Duration

	mu        sync.Mutex
	now, most int
}

func (b *timed) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if strings.Contains(key, "/log/") {
		b.add(1)
		time.Sleep(b.takes)
		b.add(-1)
	}
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

func (b *timed) add(n int) (most int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.now += n
	b.most = max(b.most, b.now)
	return b.most
}

func TestFirstCopyYieldsToSlowUploads(t *testing.T) {
	for takes, yields := range map[time.Duration]bool{slowUpload / 2: false, 3 * slowUpload: true} {
		run(t, nil, func(r *rig) {
			r.set.Remove(r.mirror)
			v := r.create("v")
			r.write(v, 80)
			config := r.config("busy") // in another bucket, so that the mirror has only the first copy to do
			config.Bucket = r.set.Tap(&timed{Bucket: named{objectstore.NewMem(), "mem:other"}, takes: takes})
			busy, err := r.engine.Create(r.ctx, config)
			r.must(err)
			r.content[busy.ID()] = make([]byte, volumeBytes)
			r.write(busy, 1)

			to := &timed{Bucket: r.to, takes: time.Second}
			r.mirror = r.set.Add(Config{Name: "second", From: r.from, To: to, DeleteAfter: deleteAfter, Secret: []byte("secret")})
			for began := time.Now(); time.Since(began) < 10*time.Second; {
				r.write(busy, 1)
			}
			if most := to.add(0); (most == 1) != yields || most == 0 {
				t.Errorf("uploads of %s: the first copy had up to %d puts in flight", takes, most)
			}
			if r.wait(v); to.add(0) < 2 {
				t.Errorf("uploads of %s: the first copy still yields after they have ended", takes)
			}
			r.rehearse(v.ID(), cache.RestoreOptions{})
		})
	}
}

type named struct {
	objectstore.Bucket
	url string
}

func (b named) URL() string { return b.url }
