package cache

import (
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/internal/destage"
)

func withRecoveryPoint(cfg VolumeConfig, d time.Duration) VolumeConfig {
	cfg.Policy.RecoveryPoint = d
	return cfg
}

// openAtDefaults opens an engine with the format level and upload settings of a new installation.
func openAtDefaults(t *testing.T, w *world, events *eventsOf) *Engine {
	t.Helper()
	o := w.options(t)
	o.FormatLevel, o.MaxObjectAge, o.CheckpointObjects, o.MaxObjectBytes, o.Events = formatLevel4, 0, 0, 1<<20, events.add
	e, err := Open(t.Context(), o)
	succeed(t, err)
	return e
}

func TestRecoveryPointLowersRequests(t *testing.T) {
	// Ten minutes with a write every second.
	for point, want := range map[time.Duration]int64{0: 600 / 5, time.Minute: 600 / 54} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld()
			e := openAtDefaults(t, w, new(eventsOf))
			defer closeEngine(t, e)
			v := create(t, e, withRecoveryPoint(w.config("v", 1), point))
			time.Sleep(time.Second)
			before, oldest := v.BucketUsage().Requests.Put, time.Duration(0)
			for i := range 600 {
				put(t, v, int64(i)*512, 512, 1)
				time.Sleep(time.Second + time.Millisecond)
				oldest = max(oldest, v.Status().Forecast.RPO)
			}
			puts, s := v.BucketUsage().Requests.Put-before, v.Status()
			t.Logf("recovery point %s: %d PUTs, oldest dirty data %s", s.RecoveryPoint, puts, oldest)
			if puts < want || puts > want+2 || oldest > s.RecoveryPoint || s.RecoveryPointMisses != 0 {
				t.Errorf("want about %d PUTs and no miss; %d misses", want, s.RecoveryPointMisses)
			}
		})
	}
}

func TestRecoveryPointDelaysNothingUrgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		e := openAtDefaults(t, w, new(eventsOf))
		defer closeEngine(t, e)
		cfg := withRecoveryPoint(w.config("v", 1), time.Hour)
		cfg.Policy.Flush = Object
		v, neighbour := create(t, e, cfg), create(t, e, w.config("n", 2))
		for _, c := range []struct {
			name string
			do   func()
		}{
			{"flush", func() { succeed(t, v.Flush(t.Context())) }},
			{"barrier", func() { succeed(t, v.Wait(t.Context(), Object)) }},
			{"snapshot", func() {
				_, err := v.CreateSnapshot(t.Context(), "s", SnapshotOptions{})
				succeed(t, err)
			}},
			{"journal pressure", func() {
				for _, size := e.journal.Usage(); size > 0; size -= 32 << 10 { // twice the journal
					put(t, neighbour, 0, 64<<10, 2)
				}
			}},
			{"a shorter recovery point", func() { succeed(t, v.SetPolicy(withRecoveryPoint(cfg, time.Second).Policy, 0, false)) }},
		} {
			put(t, v, 0, 4096, 1)
			time.Sleep(10 * time.Minute)
			if v.Status().DirtyBytes == 0 {
				t.Fatalf("before %s: uploaded early", c.name)
			}
			began := time.Now()
			c.do()
			synctest.Wait()
			if dirty, took := v.Status().DirtyBytes, time.Since(began); dirty != 0 || took > time.Second {
				t.Errorf("%s: %d bytes are dirty after %s", c.name, dirty, took)
			}
		}
	})
}

func TestMissedRecoveryPointIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, events := newWorld(), new(eventsOf)
		e := openAtDefaults(t, w, events)
		defer closeEngine(t, e)
		own, usual := create(t, e, withRecoveryPoint(w.config("own", 1), time.Minute)), create(t, e, w.config("usual", 2))
		synctest.Wait()
		w.setFault(refuseUploads)
		written := time.Now()
		put(t, own, 0, 4096, 1)
		put(t, usual, 0, 4096, 1)
		check := func(v *Volume, since time.Time, misses int64) {
			t.Helper()
			if s := v.Status(); s.RecoveryPointMissedSince.Sub(since).Abs() > time.Second || s.RecoveryPointMisses != misses || !s.ContractMet {
				t.Errorf("%s: missed since %s, %d times", s.Config.Name, s.RecoveryPointMissedSince, s.RecoveryPointMisses)
			}
		}
		time.Sleep(59 * time.Second)
		check(own, time.Time{}, 0)
		check(usual, written.Add(15*time.Second), 1)
		time.Sleep(10 * time.Minute)
		check(own, written.Add(time.Minute), 1)
		w.setFault(nil)
		time.Sleep(5 * time.Minute)
		check(own, time.Time{}, 1)
		missed, _ := events.count("recovery_point_missed")
		if met, _ := events.count("recovery_point_met"); missed != 1 || met != 1 {
			t.Errorf("%d events of a miss, %d of its end", missed, met)
		}
	})
}

func TestRecoveryPointAcrossCrashAndRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		e := openAtDefaults(t, w, new(eventsOf))
		cfg := withRecoveryPoint(w.config("v", 1), time.Hour)
		put(t, create(t, e, cfg), 0, 4096, 1)
		time.Sleep(40 * time.Minute)
		w = w.crash(rand.New(rand.NewPCG(1, 1)))
		_ = e.Close(t.Context()) // its disk is gone
		e, cfg.Bucket = openAtDefaults(t, w, new(eventsOf)), w.bucket
		defer closeEngine(t, e)
		v, err := e.Volume(t.Context(), cfg)
		succeed(t, err)
		time.Sleep(20 * time.Minute)
		if s := v.Status(); s.DirtyBytes != 0 || s.RecoveryPointMisses != 0 {
			t.Errorf("the restart delayed the upload: %d bytes are dirty", s.DirtyBytes)
		}

		other := openAtDefaults(t, newWorld(), new(eventsOf))
		defer closeEngine(t, other)
		_, report, err := other.Restore(t.Context(), VolumeConfig{ID: cfg.ID, Bucket: w.bucket})
		if err != nil || report.Policy != cfg.Policy || report.PolicyWarning != "" {
			t.Errorf("restored with %+v: %v", report, err)
		}
		old, _, report := restoreOnNewEngine(t, w.bucket, cfg.ID)
		defer closeEngine(t, old)
		if report.Policy.RecoveryPoint != 0 || !strings.Contains(report.PolicyWarning, "recovery point") {
			t.Errorf("below format level 4: restored with %+v", report)
		}
	})
}

func TestRecoveryPointInPolicy(t *testing.T) {
	for d, valid := range map[time.Duration]bool{0: true, time.Second: true, 24 * time.Hour: true, -1: false, time.Millisecond: false, 25 * time.Hour: false} {
		p := Policy{Ack: Local, Flush: Local, RecoveryPoint: d}
		if err := p.Validate(false); (err == nil) != valid {
			t.Errorf("%s: %v", d, err)
		}
		if age := destage.UploadAge(d); valid && d > 0 && (age < d/2 || age >= d) {
			t.Errorf("%s: uploads begin at %s", d, age)
		}
	}
	if s := (Policy{Ack: Local, Flush: Local, RecoveryPoint: time.Minute}).Sentence(); !strings.Contains(s, "recovery point of 1m0s") {
		t.Error(s)
	}
}
