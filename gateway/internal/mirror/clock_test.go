package mirror

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/internal/siteclock"
	"github.com/isergate/isergate/objectstore"
)

const wrongBy = 400 * 24 * time.Hour

// offClock is a store whose clock differs from the local one.
type offClock struct {
	objectstore.Bucket
	ahead time.Duration
}

func (b offClock) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	siteclock.NoteReply(ctx, time.Now().Add(b.ahead))
	page, err := b.Bucket.List(ctx, prefix, after, limit)
	for i := range page {
		page[i].Modified = page[i].Modified.Add(b.ahead)
	}
	return page, err
}

func TestWrongClockDoesNotShortenTheDelay(t *testing.T) {
	const delay = time.Hour
	for name, c := range map[string]struct {
		recorded, swept time.Duration // the errors of the local clock
		peers           bool
		storeAhead      time.Duration
	}{
		"recorded with an early date": {recorded: -wrongBy},
		"swept with a late date":      {swept: wrongBy},
		"outvoted by peers":           {recorded: -wrongBy, swept: wrongBy, peers: true},
		"the store's date is late":    {storeAhead: wrongBy},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				clock := new(siteclock.Clock)
				if c.peers {
					clock.NotePeer("a", time.Now())
					clock.NotePeer("b", time.Now())
				}
				m := &Mirror{set: &Set{opt: Options{Clock: clock}}}
				m.From, m.DeleteAfter, m.Secret = offClock{objectstore.NewMem(), c.storeAhead}, delay, []byte("secret")
				clock.Shift(c.recorded)
				if err := m.record(t.Context(), &deletion{key: m.recordKey([16]byte{1})}); err != nil {
					t.Fatal(err)
				}
				clock.Shift(c.swept)
				var counts []int
				for range 2 {
					time.Sleep(delay * 3 / 4)
					due, err := (&sweeper{Mirror: m}).listDue(t.Context())
					if counts = append(counts, len(due)); err != nil {
						t.Fatal(err)
					}
				}
				if !slices.Equal(counts, []int{0, 1}) {
					t.Errorf("due before and after the delay: %v", counts)
				}
			})
		})
	}
}

func TestRunningSiteIsSeenWithAClockThatIsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := offClock{objectstore.NewMem(), -wrongBy}
		beat := func(n int) {
			if err := b.PutIfAbsent(t.Context(), fmt.Sprint(HeartbeatPrefix, n), nil); err != nil {
				t.Error(err)
			}
		}
		beat(1)
		defer time.AfterFunc(beatEvery, func() { beat(2) }).Stop()
		if running, err := new(Watcher).Running(t.Context(), b, HeartbeatPrefix); !running || err != nil {
			t.Errorf("running: %t, %v", running, err)
		}
	})
}
