package cache

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
)

func TestHistoryKeepsTheStatesOfABacklog(t *testing.T) {
	testtier.SlowUnderRace(t)
	for name, c := range map[string]struct{ late, crash, spill bool }{
		"outage":                  {},
		"turned on in the outage": {late: true},
		"replayed":                {late: true, crash: true},
		"spilled":                 {spill: true},
		"spilled and replayed":    {spill: true, crash: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newLagRig(t, formatLevel4)
				w := newWorld()
				r.bucket = faulty.Wrap(w.bucket)
				f := &familyRig{t: t, w: w, v: create(t, r.e, r.config(0))}
				if c.late {
					r.bucket.Down(objectstore.ErrTransient)
				}
				succeed(t, f.v.SetHistory(t.Context(), time.Hour))
				time.Sleep(time.Second)
				r.bucket.Down(objectstore.ErrTransient)
				var times []time.Time
				for i := range 20 {
					f.write(f.v, string(rune('a'+i)))
					times = append(times, time.Now())
					time.Sleep(f.v.Status().RecoveryPoint)
				}
				if c.spill {
					if succeed(t, r.flood(nil)); r.e.journal.SpillBytes() == 0 {
						t.Fatal("nothing was spilled")
					}
				}
				if c.crash {
					r.restart(true)
					f.v = r.reopen(r.config(0))
				}
				r.bucket.Down(nil)
				f.e, f.v = r.e, settled(t, f.v)
				succeed(t, f.v.Wait(t.Context(), Object))
				for i, at := range times {
					f.wantPast(at, string(rune('a'+i)))
				}
			})
		})
	}
}

// A backlog takes one object per recovery point with history, and is merged without.
func TestObjectsOfABacklog(t *testing.T) {
	for keep, most := range map[time.Duration]uint64{0: 10, time.Hour: 45} {
		synctest.Test(t, func(t *testing.T) {
			r := newLagRig(t, formatLevel4)
			v := create(t, r.e, r.config(0))
			succeed(t, v.SetHistory(t.Context(), keep))
			r.bucket.Down(objectstore.ErrTransient)
			for i := range 160 {
				put(t, v, 0, 512, byte(i))
				time.Sleep(v.Status().RecoveryPoint / 4)
			}
			r.bucket.Down(nil)
			succeed(t, v.Wait(t.Context(), Object))
			if n := v.home.At().Position.Seq; n > most {
				t.Errorf("history of %s: %d objects for 40 recovery points", keep, n)
			}
		})
	}
}

// A rescue must not merge the backlog into the discard that follows it.
func TestFullStoreKeepsTheHistoryOfABacklog(t *testing.T) {
	withQuota(t, collecting, func(t *testing.T, r *quotaRig) {
		succeed(t, r.e.RaiseFormatLevel(formatLevel4))
		succeed(t, r.v.SetHistory(t.Context(), 24*time.Hour))
		succeed(t, r.v.Wait(t.Context(), Object))
		r.exhaust()
		at, lsn := time.Now(), r.v.acked.get().LSN
		time.Sleep(time.Minute)
		succeed(t, r.v.Deallocate(t.Context(), []Range{{0, 2 << 20}}, false))
		time.Sleep(10 * time.Minute)
		r.limit.Store(-1)
		succeed(t, r.v.Wait(t.Context(), Object))
		if past, err := r.v.FindPast(t.Context(), at); err != nil || LSN(past.LSN) != lsn {
			t.Fatalf("the state before the discard has LSN %d, want %d: %v", past.LSN, lsn, err)
		}
	})
}
