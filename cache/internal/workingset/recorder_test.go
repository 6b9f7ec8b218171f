package workingset

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

type host struct {
	Recorder
	now time.Time
}

func newHost() *host { return &host{now: time.Unix(1e9, 0)} }

func lineRange(first, n uint32) (lines []uint32) {
	for i := range n {
		lines = append(lines, first+i)
	}
	return lines
}

func (h *host) read(lines ...uint32) {
	for _, line := range lines {
		h.Read(h.now, int64(line)*LineBytes, 4096, 4096)
	}
}

func (h *host) wait(d time.Duration) {
	end := h.now.Add(d)
	for h.Active() && h.now.Before(end) {
		h.now = h.now.Add(TickEvery)
		h.Tick(h.now)
	}
	h.now = end
}

// miss returns the start that the recorder asks for.
func (h *host) miss(lines ...uint32) []uint32 {
	for _, line := range lines {
		h.read(line)
		if start := h.Missed(h.now, int64(line)*LineBytes); start != nil {
			return start
		}
	}
	return nil
}

func TestStartIsRememberedForWeeks(t *testing.T) {
	h, boot := newHost(), lineRange(0, 1000)
	h.read(append([]uint32{0}, lineRange(5000, 100)...)...) // an installer
	h.wait(time.Hour)
	h.read(boot[:300]...)
	h.wait(time.Minute) // the boot loader's menu
	h.read(0)
	h.read(boot[300:]...)
	for day := range uint32(60) {
		h.wait(12 * time.Hour)
		h.read(0) // a probe, just before a job
		h.read(lineRange(10000*(day+1), 3000)...)
		h.wait(12 * time.Hour)
		h.read(lineRange(10000*(day+1)+5000, 3000)...)
		if h.wait(time.Hour); day%7 == 0 { // a failover
			stored, err := Decode(List{Starts: h.Starts(), Recent: h.Recent()}.Encode())
			if err != nil {
				t.Fatal(err)
			}
			h.Recorder = Recorder{}
			h.Adopt(stored)
		}
	}
	if got := h.miss(boot[5:20]...); got != nil {
		t.Error("a start is loaded for a host that is not starting")
	}
	h.wait(time.Hour)
	if got := h.miss(boot[:5]...); !slices.Equal(got, boot) {
		t.Errorf("a start of %d lines is loaded", len(got))
	}
	h.wait(time.Hour)
	if got := h.miss(boot[:5]...); got != nil {
		t.Error("a start is loaded again, although the host did not repeat it")
	}
}

func TestChangedStartReplacesTheOld(t *testing.T) {
	h, updated := newHost(), slices.Concat(lineRange(0, 700), lineRange(2000, 300))
	for _, lines := range [][]uint32{lineRange(0, 1000), updated, lineRange(0, 100)} {
		h.read(lines...)
		h.wait(time.Hour)
	}
	if got := h.Starts(); len(got) != 1 || !slices.Equal(got[0], updated) {
		t.Errorf("%d starts, the first of %d lines", len(got), len(got[0]))
	}
}

func TestScansAreLeftOut(t *testing.T) {
	h := newHost()
	h.read(7, 3)
	for run := int64(1 << 20); run < 3*ScanBytes; run += 1 << 20 {
		h.Read(h.now, 1<<30+run, 1<<20, run)
	}
	h.wait(time.Minute)
	for i := range uint32(31) { // in no order, and a little longer than a burst
		h.read(lineRange(100000+i*1000, 1000)...)
		h.wait(TickEvery)
	}
	h.wait(time.Minute)
	h.read(9)
	if h.wait(time.Minute); !slices.Equal(h.Recent(), []uint32{9, 7, 3}) || h.Active() {
		t.Errorf("%d recent lines; active: %v", len(h.Recent()), h.Active())
	}
}

func TestBusyStartWithALargeInitrdIsListed(t *testing.T) {
	h := newHost()
	h.read(0)
	for run := int64(1 << 20); run <= 80<<20; run += 1 << 20 {
		h.Read(h.now, 1<<30+run, 1<<20, run)
	}
	h.read(9)
	if news := h.Tick(h.now.Add(TickEvery)); len(news.Start) != 2+80<<20/LineBytes {
		t.Errorf("%d lines are listed", len(news.Start))
	}
}

func TestBackupOfAThinDiskLeavesTheStart(t *testing.T) {
	for _, size := range []int64{LineBytes, 1 << 20} { // reads that are too small for a sweep, and usual ones
		h, boot := newHost(), []uint32{0}
		for i := range uint32(999) {
			boot = append(boot, i%100*512+i/100+1)
		}
		h.read(boot...)
		h.wait(time.Hour)
		for off := int64(0); off < 100*32<<20; off += 32 << 20 {
			for run := size; run <= 4<<20; run += size {
				h.Read(h.now, off+run-size, size, run)
			}
			h.read(1 << 20) // the guest
		}
		h.wait(time.Hour)
		if !slices.Equal(h.Starts()[0], boot) {
			t.Errorf("reads of %d bytes have replaced the boot", size)
		}
		if l := (List{h.Starts(), RunsOf(boot), h.Recent()}); size >= sweepRead && l.Bytes() != 1001*LineBytes {
			t.Errorf("%d MiB are listed", l.Bytes()>>20)
		}
	}
}

func TestRandomFilesAreNoScan(t *testing.T) {
	h, rng := newHost(), rand.New(rand.NewPCG(1, 1))
	for i := range 10000 {
		if _, scan := h.Read(h.now, rng.Int64N(500)*2<<20, 2<<20, 2<<20); scan {
			t.Fatalf("read %d is part of a scan", i)
		}
	}
}
