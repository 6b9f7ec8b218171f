package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/adaptertest"
	"github.com/isergate/isergate/internal/testtier"
)

// TestAdapterPart runs the part on little data. It judges no speed.
func TestAdapterPart(t *testing.T) {
	testtier.System.Need(t, "gcc", "tgtd", "tgtadm")
	if os.Geteuid() != 0 || runtime.NumCPU() < 2 {
		t.Skip("the adapter part needs root and two cores")
	}
	o := small(t)
	o.Parts.Adapter, o.Memory, o.scale = true, minMemory, 16<<20
	o.Time, o.Lease, o.Progress = 20*time.Millisecond, 15*time.Second, t.Output()

	t.Run("a build without verbs is refused", func(t *testing.T) {
		if _, err := run(t.Context(), o); err == nil || !strings.Contains(err.Error(), "make build-verbs") {
			t.Errorf("the run returned %v, want the advice to build with verbs", err)
		}
	})
	t.Run("every load runs", func(t *testing.T) { testEveryAdapterLoad(t, o) })
	t.Run("wrong data is an error", func(t *testing.T) { testWrongData(t, o) })
	noneLeft(t, o.Dir)
}

func testEveryAdapterLoad(t *testing.T, o Options) {
	o.Isergate = filepath.Join(t.TempDir(), "isergate")
	build := exec.CommandContext(t.Context(), "go", "build", "-tags=verbs,netgo,osusergo", "-ldflags=-w", "-o", o.Isergate, "../isergate")
	build.Env = append(os.Environ(), "CGO_ENABLED=1")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build with verbs: %v\n%s", err, out)
	}
	r, err := run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range adapterLoads {
		for _, target := range []string{ours, peerTgt, peerTgtAIO} {
			if isTgt(target) && l.access == quorumWrites {
				continue
			}
			s := r.series(l.workload, target)
			ranCommands := s.Median.Operations > 0 && s.Median.P50 > 0
			if len(s.Samples) != 1 || ranCommands == (l.access == idleSession) {
				t.Errorf("%s on %s has the samples %+v, want one, with commands unless the session is idle", l.key, target, s.Samples)
			}
		}
		if !strings.Contains(r.markdown(), "| "+l.title()+" |") {
			t.Errorf("no table has %s", l.title())
		}
	}
}

// testWrongData changes one byte of tgt's file.
func testWrongData(t *testing.T, o Options) {
	library, err := adaptertest.Build(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	cores, err := divideCores()
	if err != nil {
		t.Fatal(err)
	}
	h := &harness{o: o, began: time.Now(), dir: o.Dir, report: &Report{}}
	err = h.within("s", func(own *harness) error {
		s, hot := &adapterSite{target: peerTgt, library: library, cores: cores}, adapterLoads[0]
		if err := s.start(t.Context(), own, []adapterLoad{hot}); err != nil {
			return err
		}
		file := filepath.Join(s.dir, "tgt-lun1")
		data, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		data[8192+4095]++
		if err := os.WriteFile(file, data, 0o600); err != nil {
			return err
		}
		return s.measure(t.Context(), hot)
	})
	if want := "wrong data in the block at byte 8192"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("the load returned %v, want %q", err, want)
	}
}
