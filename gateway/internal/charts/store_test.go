package charts

import (
	"bytes"
	"math"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/testtier"
)

var (
	volume = uuid.UUID{7}
	normal = Values{WriteCount: 6000, WriteTime: 60e9, JournalWait: 59e9}
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type node struct {
	*Store
	Recorder
	t *testing.T
}

func start(t *testing.T, dir string, id byte) *node {
	n := &node{Store: NewStore(dir, uuid.UUID{id}), t: t}
	must(t, n.Load())
	return n
}

func (n *node) minutes(count int, v Values) {
	for range count {
		n.Add(volume, v)
		must(n.t, n.Flush(&n.Recorder, time.Now()))
		time.Sleep(Step)
	}
}

// wantMinutes checks how many normal minutes the last 30 days have.
func (n *node) wantMinutes(want float64) {
	n.t.Helper()
	var got float64
	c := n.Query(volume, time.Now().Unix()-MaxSeconds, time.Now().Unix(), nil)
	for _, p := range c.Points {
		got += float64(p.WriteIOPS/normal[WriteCount]) * float64((p.Time-1)%c.StepSeconds+1)
	}
	if math.Round(got) != want {
		n.t.Errorf("%.1f minutes of writes, want %v", got, want)
	}
}

func (n *node) diskBytes() (total int64) {
	entries, err := os.ReadDir(n.dir)
	must(n.t, err)
	for _, e := range entries {
		info, err := e.Info()
		must(n.t, err)
		total += info.Size()
	}
	return total
}

func TestThirtyDaysAreKeptAndBounded(t *testing.T) {
	testtier.System.Only(t)
	synctest.Test(t, func(t *testing.T) {
		n := start(t, t.TempDir(), 1)
		var stall int64
		for hour := range int64(34 * 24) {
			if hour == 5*24 {
				stall = time.Now().Unix()
				n.Add(volume, Values{WriteCount: 10, WriteTime: 30e9, BucketWait: 30e9})
			}
			n.SetStored(volume, hour<<30)
			n.minutes(60, normal)
		}
		n = start(t, n.dir, 1)
		n.wantMinutes(30 * 24 * 60)
		c := n.Query(volume, time.Now().Unix()-MaxSeconds, time.Now().Unix(), nil)
		if p := c.SlowPeriods; len(p) != 1 || p[0].Start != stall || p[0].Cause != "s3" || math.Round(float64(p[0].PeakLatencySeconds)) != 3 {
			t.Errorf("slow periods %+v, want 3 s for S3 at %d", p, stall)
		}
		if got := math.Round(*c.GrowthBytesPerDay / (1 << 30)); got != 24 || len(c.Points) != maxPoints {
			t.Errorf("%v GiB a day in %d points", got, len(c.Points))
		}
		// Records have one size, so 999 more busy volumes add the same to every frame.
		more, size := records{}, n.diskBytes()
		for key := range uint64(999) {
			more[key] = normal
		}
		for _, frames := range n.files {
			size += int64(len(frames) * (len(more.encode(0)) - headerBytes))
		}
		if t.Logf("1,000 busy volumes take %d MiB", size>>20); size > 520<<20 {
			t.Error("want at most 520 MiB")
		}
	})
}

func TestIdleVolumeCostsOneRecordADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, t.TempDir(), 1)
		for range 48 {
			n.SetStored(volume, 4096)
			n.minutes(60, Values{})
		}
		if got := n.diskBytes(); got != 2*2*(headerBytes+recordBytes) {
			t.Errorf("two days in two series take %d bytes", got)
		}
		if p := n.Query(volume, time.Now().Unix()-3600, time.Now().Unix(), nil).Points; len(p) != 60 || *p[0].StoredBytes != 4096 {
			t.Errorf("the last hour lacks the size: %+v", p)
		}
	})
}

func TestCopiesReplaceLostFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := start(t, t.TempDir(), 1), start(t, t.TempDir(), 2)
		a.minutes(20, normal)
		must(t, b.CopyFrom(t.Context(), a))
		for id := range a.files { // a power loss
			must(t, os.Truncate(a.path(id), a.files.size(id)-1))
		}
		a = start(t, a.dir, 1)
		a.wantMinutes(19)
		b.minutes(5, normal)
		must(t, a.CopyFrom(t.Context(), b))
		a.minutes(20, normal)
		must(t, b.CopyFrom(t.Context(), a))
		b.wantMinutes(45)

		must(t, os.RemoveAll(a.dir))
		if a.Add(volume, normal); a.Flush(&a.Recorder, time.Now()) == nil {
			t.Error("the deletion went unnoticed")
		}
		a.minutes(1, normal)
		must(t, a.CopyFrom(t.Context(), b))
		a.wantMinutes(46)
	})
}

func TestWrongClockErasesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, t.TempDir(), 1)
		n.minutes(60, normal)
		for _, years := range []int{10, -10} {
			n.Add(volume, normal)
			must(t, n.Flush(&n.Recorder, time.Now().AddDate(years, 0, 0)))
		}
		n.minutes(60, normal)
		n.wantMinutes(120)
	})
}

func FuzzFrames(f *testing.F) {
	f.Add(records{1: normal, 2: normal}.encode(60))
	f.Add([]byte(fileID{step: fine}.String()))
	f.Fuzz(func(t *testing.T, data []byte) {
		if _, ok := parseName(string(data)); ok && bytes.ContainsAny(data, "/.") {
			t.Error("accepted a path as a name")
		}
		r := bytes.NewReader(data)
		for _, frame := range scan(r, 0, r.Size()) {
			if v, ok := frame.find(r, 1); frame.end() > r.Size() || ok && !(slices.Min(v[:]) >= 0) {
				t.Errorf("accepted %+v with %v", frame, v)
			}
		}
	})
}
