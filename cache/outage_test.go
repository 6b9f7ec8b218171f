package cache

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
)

// eventsOf remembers events by type.
type eventsOf struct {
	mu  sync.Mutex
	all []Event
}

func (e *eventsOf) add(ev Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.all = append(e.all, ev)
}

func (e *eventsOf) count(kind string) (n int, last string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, ev := range e.all {
		if ev.Type == kind {
			n, last = n+1, ev.Text
		}
	}
	return n, last
}

func requests(b *faulty.Bucket) (n int) {
	for _, op := range []objectstore.Op{objectstore.OpPut, objectstore.OpGet, objectstore.OpGetRange, objectstore.OpHead, objectstore.OpList, objectstore.OpDelete} {
		n += b.Calls(op)
	}
	return n
}

// While a bucket is away it gets a few requests now and then, however many volumes and objects wait for it; once it answers, all of them go on at once.
func TestOutageIsQuiet(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, attached := range []bool{true, false} {
		t.Run(fmt.Sprintf("attached=%v", attached), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { outageIsQuiet(t, attached) })
		})
	}
}

func outageIsQuiet(t *testing.T, attached bool) {
	const volumes = 12
	w := newWorld()
	o := w.options(t)
	o.JournalBytes, o.MaxObjectBytes, o.CheckpointObjects = 64<<20, 64<<10, 1000
	var events eventsOf
	o.Events = events.add
	e, err := Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer closeEngine(t, e)
	bucket := faulty.Wrap(named{w.bucket, "mem:away"})
	if !attached {
		bucket.Down(objectstore.ErrTransient)
	}
	var vs [volumes]*Volume
	for i := range vs {
		cfg := w.config(fmt.Sprint("v", i), byte(10+i))
		cfg.Bucket = bucket
		vs[i] = create(t, e, cfg)
		if attached {
			put(t, vs[i], 0, 4096, 1)
			if err := vs[i].Wait(t.Context(), Object); err != nil {
				t.Fatal(err)
			}
		}
	}
	bucket.Down(objectstore.ErrTransient)
	before := requests(bucket)
	for round := range 20 { // more objects than may be under way
		for _, v := range vs {
			put(t, v, int64(round)*(64<<10), 64<<10, byte(round))
		}
		time.Sleep(time.Minute)
	}
	// The objects that were under way when it went away, and what was asked in turns since.
	if n, most := requests(bucket)-before, volumes*o.DestageParallel*4+20*60*4*4/5; n > most {
		t.Errorf("%d requests in 20 minutes, at most %d were expected", n, most)
	}
	before = requests(bucket)
	time.Sleep(10 * time.Minute)
	if n := requests(bucket) - before; n < 60 || n > 2000 {
		t.Errorf("%d requests in 10 minutes", n)
	}
	if n, text := events.count("destage_failing"); n != volumes || !strings.Contains(text, "since 2000-01-01T00:0") {
		t.Errorf("%d events: %s", n, text)
	}
	for _, v := range vs {
		if s := v.Status(); s.LastObjectError == "" || time.Since(s.DestageFailingSince) < 25*time.Minute {
			t.Errorf("status: %q since %s", s.LastObjectError, s.DestageFailingSince)
		}
	}
	bucket.Down(nil)
	began := time.Now()
	for _, v := range vs {
		if err := v.Wait(t.Context(), Object); err != nil {
			t.Fatal(err)
		}
	}
	if d := time.Since(began); d > 2*work.RetryMax {
		t.Errorf("back after %s", d)
	}
	if n, _ := events.count("destage_works"); n != volumes {
		t.Errorf("%d volumes say that destage works again", n)
	}
	for _, v := range vs {
		if s := v.Status(); s.LastObjectError != "" || !s.DestageFailingSince.IsZero() {
			t.Errorf("status: %q since %s", s.LastObjectError, s.DestageFailingSince)
		}
		wantBytes(t, v, 19*(64<<10), 64<<10, 19)
	}
}

// A bucket that refuses what one volume puts, or does not answer it, serves the others as before; only the first object of the one is put again.
func TestRefusedVolumeIsAlone(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, err := range []error{objectstore.ErrDenied, objectstore.ErrFull, objectstore.ErrTransient, objectstore.ErrUnknown} {
		t.Run(err.Error(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { refusedVolumeIsAlone(t, err) })
		})
	}
}

func refusedVolumeIsAlone(t *testing.T, refusal error) {
	w := newWorld()
	o := w.options(t)
	o.JournalBytes, o.CheckpointObjects = 64<<20, 1000
	e, err := Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer closeEngine(t, e)
	bucket := faulty.Wrap(named{w.bucket, "mem:refuses"})
	var vs [3]*Volume
	for i := range vs {
		cfg := w.config(fmt.Sprint("v", i), byte(10+i))
		cfg.Bucket = bucket
		vs[i] = create(t, e, cfg)
		put(t, vs[i], 0, 4096, 1)
		if err := vs[i].Wait(t.Context(), Object); err != nil {
			t.Fatal(err)
		}
	}
	first := vs[0].destageNext()
	bucket.Add(faulty.Fault{Op: objectstore.OpPut, Prefix: "volumes/" + vs[0].id.String(), Action: faulty.Fail, Err: refusal})
	for i := range int64(10) {
		put(t, vs[0], i*(64<<10), 64<<10, 2)
	}
	time.Sleep(time.Minute)
	refused := bucket.Calls(objectstore.OpPut)
	for i := range 200 {
		for _, v := range vs[1:] {
			began := time.Now()
			put(t, v, 0, 4096, byte(i))
			if err := v.Wait(t.Context(), Object); err != nil {
				t.Fatal(err)
			}
			if d := time.Since(began); d > 0 && (i > 0 || d > 3*work.RetryMax) { // that the bucket is not away has to be found out once
				t.Fatalf("the volume next to it waited for %s", d)
			}
		}
		time.Sleep(3 * time.Second)
	}
	if n := bucket.Calls(objectstore.OpPut) - refused - 400; n < 100 || n > 500 { // in ten minutes
		t.Errorf("the refused object was put %d times", n)
	}
	if s := vs[0].Status(); s.LastObjectError == "" || vs[0].destageNext() != first {
		t.Errorf("%+v, head %d, it was %d", s, vs[0].destageNext(), first)
	}
	bucket.Clear()
	ctx, cancel := context.WithTimeout(t.Context(), 2*work.RetryMax)
	defer cancel()
	if err := vs[0].Wait(ctx, Object); err != nil {
		t.Fatal(err)
	}
}

// A store that fails every third request loses neither order nor much time, and nobody is told of it.
func TestFlakyBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		var events eventsOf
		o := w.options(t)
		o.Events = events.add
		e, err := Open(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		defer closeEngine(t, e)
		v := create(t, e, w.config("v", 1))
		var mu sync.Mutex
		n := 0
		w.setFault(func(op string) error {
			mu.Lock()
			defer mu.Unlock()
			if op != "put" {
				return nil
			}
			if n++; n%3 == 0 {
				return objectstore.ErrTransient
			}
			return nil
		})
		began := time.Now()
		for i := range 100 {
			put(t, v, int64(i%32)*(64<<10), 64<<10, byte(i))
		}
		if err := v.Wait(t.Context(), Object); err != nil {
			t.Fatal(err)
		}
		if d := time.Since(began); d > 30*time.Second {
			t.Errorf("100 objects took %s", d)
		}
		if n, text := events.count("destage_failing"); n > 0 {
			t.Error(text)
		}
		for i := 68; i < 100; i++ {
			wantBytes(t, v, int64(i%32)*(64<<10), 64<<10, byte(i))
		}
	})
}

// destageNext is the sequence number that follows what is in the bucket; nothing is under way.
func (v *Volume) destageNext() uint64 {
	return v.home.At().Position.Seq
}
