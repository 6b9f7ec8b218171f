package mirror

import (
	"context"
	"testing"
	"time"

	"github.com/isergate/isergate/objectstore"
)

// hung is a bucket whose puts never return once it is told so.
type hung struct {
	objectstore.Bucket
	now <-chan struct{}
}

func (b hung) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	select {
	case <-b.now:
		<-ctx.Done()
		return ctx.Err()
	default:
		return b.Bucket.PutIfAbsent(ctx, key, body)
	}
}

func TestMirrorsShareTheMemory(t *testing.T) {
	const limit = 512 << 10
	run(t, nil, func(r *rig) {
		r.set.Remove(r.mirror)
		r.set.opt.MemoryBytes = limit
		r.start()
		v, now := r.create("v"), make(chan struct{})
		r.wait(v)
		for _, name := range []string{"a", "b"} {
			r.must(r.set.Add(Config{Name: name, From: r.from, To: hung{objectstore.NewMem(), now}, Secret: []byte(name)}).Wait(r.ctx, v.ID()))
		}
		close(now)
		downloaded := r.mirror.Downloaded.Load()
		for range 30 {
			r.write(v, 1)
			r.wait(v)
		}
		if n := r.mirror.Downloaded.Load() - downloaded; n >= blockBytes {
			t.Errorf("beside two hung mirrors, the third downloaded %d bytes", n)
		}
		for _, m := range r.set.All()[1:] {
			m.mu.Lock()
			if m.kept == 0 || m.kept > limit/3 {
				t.Errorf("mirror %s keeps %d of %d bytes", m.Name, m.kept, limit)
			}
			m.mu.Unlock()
		}

		ctx, cancel := context.WithTimeout(r.ctx, time.Second)
		defer cancel()
		release, err := r.mirror.reserve(ctx, limit/2/3)
		r.must(err)
		defer release()
		if _, err := r.mirror.reserve(ctx, blockBytes); err == nil {
			t.Error("downloads exceed the mirror's share")
		}
	})
}
