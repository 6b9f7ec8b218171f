package cache

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/objectstore"
)

// hungPuts blocks uploads without an error, like a dead mount, while its channel is full.
type hungPuts struct {
	objectstore.Bucket
	hold chan struct{}
}

func (b hungPuts) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	b.hold <- struct{}{}
	<-b.hold
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

func TestDestageStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		var events eventsOf
		o := w.options(t)
		o.Events, o.MaxObjectAge, o.DestageRate = events.add, 5*time.Minute, func() int64 { return 200 }
		e, err := Open(t.Context(), o)
		succeed(t, err)
		defer closeEngine(t, e)
		cfg, hold := w.config("v", 1), make(chan struct{}, 1)
		cfg.Bucket = hungPuts{w.bucket, hold}
		v := create(t, e, cfg)
		check := func(when string, stalled bool, warnings, recoveries int) {
			time.Sleep(15 * time.Minute)
			began, _ := events.count("destage_stalled")
			ended, _ := events.count("destage_works")
			if v.DestageStalled() != stalled || began != warnings || ended != recoveries {
				t.Errorf("%s: stalled %v, %d warnings, %d recoveries", when, v.DestageStalled(), began, ended)
			}
		}
		put(t, v, 0, 48<<10, 1)
		check("waiting for age and bandwidth", false, 0, 0)
		hold <- struct{}{}
		put(t, v, 0, 4096, 2)
		check("hung", true, 1, 0)
		<-hold
		check("released", false, 1, 1)
	})
}
