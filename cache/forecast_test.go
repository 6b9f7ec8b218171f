package cache

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
)

// slowBucket takes a time for each put, and remembers their order.
type slowBucket struct {
	objectstore.Bucket
	takes time.Duration
	mu    sync.Mutex
	keys  []string // of what it took, in order
}

func (s *slowBucket) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	time.Sleep(s.takes)
	err := s.Bucket.PutIfAbsent(ctx, key, body)
	if err == nil && !strings.Contains(key, "/settings/") {
		s.mu.Lock()
		s.keys = append(s.keys, key)
		s.mu.Unlock()
	}
	return err
}

// TestLongOutage is an outage of three hours, with writers at work, in compressed time. The forecast tells when the budget will be full, writers are slowed down
// before, none of them fails, the neighbour on another bucket does not notice, and what has piled up goes to the bucket oldest first, by itself,
// while writers go on.
func TestLongOutage(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, enough := range []bool{true, false} {
		t.Run(fmt.Sprintf("budget is enough=%v", enough), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { longOutage(t, enough) })
		})
	}
}

func longOutage(t *testing.T, enough bool) {
	const (
		outage = 3 * time.Hour
		block  = 8 << 10
		pause  = 5 * time.Second // of each writer, on average
	)
	rate := float64(block) / pause.Seconds()
	budget := int64(MinDirtyBudget)
	if enough {
		budget = int64(rate*outage.Seconds()*5/4) * 2
	}
	w := newWorld()
	o := w.options(t)
	o.JournalBytes, o.SegmentBytes, o.MaxObjectBytes, o.MaxObjectAge, o.CheckpointObjects = 160<<20, 8<<20, 128<<10, 5*time.Second, 1000
	var events eventsOf
	o.Events = events.add
	e, err := Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer closeEngine(t, e)
	slow := &slowBucket{Bucket: named{w.bucket, "mem:away"}, takes: 4 * time.Second}
	bucket := faulty.Wrap(slow)
	var vs [2]*Volume // one and its neighbour on another bucket
	for i := range vs {
		cfg := w.config(fmt.Sprint("v", i), byte(10+i))
		cfg.DirtyBudget = budget
		if i == 0 {
			cfg.Bucket = bucket
		}
		vs[i] = create(t, e, cfg)
	}
	v, neighbour := vs[0], vs[1]
	type slot struct {
		mu      sync.Mutex
		longest time.Duration
		err     error
		fills   [256]byte
	}
	var seen [2]slot
	stop := make(chan struct{})
	var writers sync.WaitGroup
	for i, v := range vs {
		for n := range 2 {
			writers.Go(func() {
				rng := rand.New(rand.NewPCG(uint64(i), uint64(n)))
				for {
					select {
					case <-stop:
						return
					case <-time.After(pause/2 + time.Duration(rng.Int64N(int64(pause)))):
					}
					at := rng.IntN(128)*2 + n // each writer its own blocks
					fill := byte(rng.Uint32())
					began := time.Now()
					err := tryPut(t.Context(), v, int64(at)*block, block, fill, false)
					s := &seen[i]
					s.mu.Lock()
					s.longest = max(s.longest, time.Since(began))
					if err == nil {
						s.fills[at] = fill
					} else if s.err == nil {
						s.err = err
					}
					s.mu.Unlock()
				}
			})
		}
	}
	time.Sleep(2 * time.Minute)
	if f := v.Status().Forecast; f.FullIn != Unknown && f.FullIn < 4*outage || f.RPO > 3*o.MaxObjectAge || f.WriteRate < rate || f.WriteRate > 4*rate {
		t.Errorf("before: %+v", f)
	}
	down := time.Now()
	bucket.Down(objectstore.ErrTransient)
	// What is forecast in the course of the outage is compared with what happens.
	type said struct {
		at   time.Duration
		full time.Time
	}
	var forecasts []said
	var full time.Time
	for time.Since(down) < outage && full.IsZero() {
		time.Sleep(pause)
		used, limit, waiting := v.budget.usage()
		if waiting || used+block > limit {
			full = time.Now()
		}
		since := time.Since(down)
		if since%(5*time.Minute) == 0 {
			f := v.Status().Forecast
			if f.FullIn == Unknown || f.DrainedIn != Unknown || f.RPO < since-o.MaxObjectAge-time.Second || f.RPO > since+3*o.MaxObjectAge {
				t.Errorf("after %s: %+v", since, f)
			}
			forecasts = append(forecasts, said{since, time.Now().Add(f.FullIn)})
		}
	}
	if full.IsZero() != enough {
		t.Fatalf("the budget was full after %s", full.Sub(down))
	}
	if enough { // it would have been full at this rate
		used, limit, _ := v.budget.usage()
		full = down.Add(time.Duration(float64(time.Since(down)) * float64(limit) / float64(used)))
	}
	for _, f := range forecasts {
		if left := full.Sub(down.Add(f.at)); left > 2*time.Minute {
			if r := f.full.Sub(down.Add(f.at)).Seconds() / left.Seconds(); r < 0.8 || r > 1.2 {
				t.Errorf("%s into the outage %s were left, forecast: %.2f of them", f.at, left, r)
			}
		}
	}
	seen[0].mu.Lock()
	longest, err := seen[0].longest, seen[0].err
	seen[0].mu.Unlock()
	if err != nil || longest > rampMax || (longest == 0) == !enough {
		t.Errorf("until the budget is full a write took up to %s: %v", longest, err)
	}
	warned, text := events.count("budget_fills")
	if want := map[bool]int{true: 0, false: 2}[enough]; warned < want {
		t.Errorf("%d warnings: %s", warned, text)
	}
	if !enough {
		time.Sleep(30 * time.Minute) // with writers waiting
		if s := v.Status(); !s.WritersSlowedSince.Before(full) || s.WritersSlowedSince.Before(down.Add(full.Sub(down)*3/4)) {
			t.Errorf("writers are slowed since %s of %s", s.WritersSlowedSince.Sub(down), full.Sub(down))
		}
	}
	bucket.Down(nil)
	back := time.Now()
	var drained time.Time
	var ends []said
	for drained.IsZero() {
		time.Sleep(time.Second)
		if oldest := v.destage.Oldest(); oldest.IsZero() || time.Since(oldest) < 3*o.MaxObjectAge {
			drained = time.Now()
		}
		if f := v.Status().Forecast; f.DrainedIn > 0 {
			ends = append(ends, said{time.Since(back), time.Now().Add(f.DrainedIn)})
		}
		if time.Since(back) > outage {
			t.Fatalf("not drained: %+v", v.Status())
		}
	}
	for _, f := range ends {
		// At first the rate is one of few puts, which end some seconds apart.
		if left := drained.Sub(back.Add(f.at)); enough && f.at > time.Minute && left > time.Minute {
			if r := f.full.Sub(back.Add(f.at)).Seconds() / left.Seconds(); r < 0.6 || r > 1.5 {
				t.Errorf("%s after the outage %s were left, forecast: %.2f of them", f.at, left, r)
			}
		}
	}
	if slowed, text := events.count("writers_slowed"); !enough {
		if ended, _ := events.count("writers_not_slowed"); slowed != 1 || ended != 1 || strings.Contains(text, "are used") || !v.Status().WritersSlowedSince.IsZero() {
			t.Errorf("writers were slowed %d times, and that ended %d times: %s", slowed, ended, text)
		}
	}
	close(stop)
	writers.Wait()
	for i, v := range vs {
		if err := v.Wait(t.Context(), Object); err != nil {
			t.Fatal(err)
		}
		for at, fill := range seen[i].fills {
			if fill != 0 {
				wantBytes(t, v, int64(at)*block, block, fill)
			}
		}
	}
	if seen[1].longest > 0 || seen[1].err != nil || neighbour.Status().LastObjectError != "" {
		t.Errorf("the neighbour: a write took %s: %v", seen[1].longest, seen[1].err)
	}
	if enough && seen[0].err != nil {
		t.Error(seen[0].err)
	}
	for i, at := 0, o.DestageParallel; at < len(slow.keys); i, at = i+1, at+1 { // none overtakes more than are under way
		if slow.keys[at] < slow.keys[i] {
			t.Fatalf("%s was put after %s", slow.keys[at], slow.keys[i])
		}
	}
	if enough && len(ends) < 60 {
		t.Errorf("%d forecasts while it drained", len(ends))
	}
	t.Logf("full after %s, drained after %s", full.Sub(down), drained.Sub(back))
}

// A load that begins with an outage of minutes, on a node that was idle, is forecast before the budget is full, and announced.
func TestForecastOfAShortOutage(t *testing.T) {
	testtier.SlowUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		o := w.options(t)
		o.JournalBytes, o.SegmentBytes, o.MaxObjectBytes = 160<<20, 8<<20, 1<<20
		var events eventsOf
		o.Events = events.add
		e, err := Open(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		defer closeEngine(t, e)
		bucket := faulty.Wrap(named{w.bucket, "mem:away"})
		cfg := w.config("v", 1)
		cfg.Bucket, cfg.DirtyBudget = bucket, 64<<20
		v := create(t, e, cfg)
		time.Sleep(time.Hour)
		bucket.Down(objectstore.ErrTransient)
		down := time.Now()
		const perSecond = 256 << 10
		full := time.Duration(64<<20/perSecond) * time.Second
		for i := int64(0); time.Since(down) < full*3/4; i++ {
			put(t, v, i%16*perSecond, perSecond, byte(i))
			time.Sleep(time.Second)
			if since := time.Since(down); since == time.Minute {
				if f := v.Status().Forecast; f.FullIn < (full-since)/2 || f.FullIn > (full-since)*2 {
					t.Errorf("%s before the budget is full: %+v", full-since, f)
				}
			}
		}
		if n, text := events.count("budget_fills"); n != 1 {
			t.Errorf("%d warnings, want the one that less than ten minutes are left: %s", n, text)
		}
		if s := v.Status(); !s.WritersSlowedSince.IsZero() {
			t.Errorf("slowed since %s at three quarters of the budget", s.WritersSlowedSince)
		}
		bucket.Down(nil)
		for !v.Status().DestageFailingSince.IsZero() {
			time.Sleep(100 * time.Millisecond)
		}
		if f := v.Status().Forecast; f.DestageRate != Unknown {
			t.Errorf("what it was in the outage is no rate of destage: %+v", f)
		}
		if err := v.Wait(t.Context(), Object); err != nil {
			t.Fatal(err)
		}
	})
}

// Writers that come in bursts are slowed once, not each time.
func TestSlowedOnce(t *testing.T) {
	b := budget{limit: 100, ramp: rampMax}
	now := time.Unix(1, 0)
	for range 10 {
		b.force(85)
		if since := b.slowedAt(now); since != time.Unix(1, 0) {
			t.Fatalf("slowed since %s", since)
		}
		b.release(85)
		now = now.Add(slowedQuiet / 2)
		if b.slowedAt(now).IsZero() {
			t.Fatal("over at once")
		}
		now = now.Add(slowedQuiet / 4)
	}
	if b.slowedAt(now).IsZero() || !b.slowedAt(now.Add(slowedQuiet)).IsZero() {
		t.Error("not over when it was quiet for long enough")
	}
}
