package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// binary is the isergate that the tests measure.
var binary string

func TestMain(m *testing.M) {
	helperMain() // the harness starts itself
	os.Exit(testMain(m))
}

func testMain(m *testing.M) int {
	dir, err := os.MkdirTemp("", "isergate-bench-test-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	binary = filepath.Join(dir, "isergate")
	build := exec.Command("go", "build", "-o", binary, "../isergate")
	build.Stderr = os.Stderr
	if err := build.Run(); err != nil {
		fmt.Fprintln(os.Stderr, "build:", err)
		return 1
	}
	return m.Run()
}

// noneLeft fails the test if processes that it started run, or files that it wrote lie around.
func noneLeft(t *testing.T, dir string) {
	t.Helper()
	if pid, err := unix.Wait4(-1, nil, unix.WNOHANG, nil); !errors.Is(err, unix.ECHILD) {
		t.Errorf("a process is left: %d, %v", pid, err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		t.Errorf("%s is left", e.Name())
	}
}

// small is a run that proves that the harness works, and measures nothing worth knowing.
func small(t *testing.T) Options {
	dir, err := os.MkdirTemp("", "") // t.TempDir is too long for the API's socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return Options{Isergate: binary, Dir: dir, Rounds: 1, Time: 50 * time.Millisecond, Size: 16 << 20, Journal: minJournal, Lease: 4 * time.Second, NoTgt: true, StolenPercent: 100, smallVolumes: 3, maxWindows: 3}
}

func TestRunSteady(t *testing.T) {
	o := small(t)
	o.Parts.Steady, o.Targets = true, "owner,owner-iser,owner-own-client,forwarded,ceph,release-owner,isergate,own-client,iser,compressible,tgt,full-cache"
	o.Progress = t.Output()
	r, err := run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	noneLeft(t, o.Dir)
	for _, w := range workloads {
		if !w.timed() {
			continue
		}
		for _, name := range slices.Concat(w.targets, w.onRequest) {
			absent := slices.Contains([]string{peerTgt, releaseOwner, peerCeph}, name) || !slices.Contains(o.selectedTargets(nil), name)
			if m := r.series(w, name).Median; absent == (m.Operations > 0 && m.P99 > 0) {
				t.Errorf("%s on %s: %+v", w.name, name, m)
			}
		}
		if !strings.Contains(r.markdown(), "| "+w.name+" |") {
			t.Errorf("no table has %s", w.name)
		}
	}
	if len(r.Notes) != 5 {
		t.Errorf("want notes on the release, Ceph, tgt, fio and ageing: %q", r.Notes)
	}
}

type writerFunc func(p []byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func TestUsage(t *testing.T) {
	for _, args := range [][]string{{"-rounds", "0"}, {"-time", "1ms"}, {"-stolen", "101"}, {"-stolen", "NaN"}, {"-size", "1MiB"}, {"-journal", "1MiB"}, {"-cases", "none"}, {"-targets", "none"}, {"-parts", "none"}, {"-size", "many"}, {"-figures", "saved", "-quick"}, {"-figures", "saved", "-size", "16MiB"}, {"-parts", "adapter,fleet"}, {"-parts", "adapter", "-memory", "1MiB"}, {"-parts", "adapter", "-targets", "ceph"}, {"-parts", "adapter", "-cases", "mixed"}, {"surplus"}, {"-nonsense"}} {
		var problems bytes.Buffer
		if err := command(t.Context(), args, &problems, &problems); !errors.Is(err, errUsage) || problems.Len() == 0 {
			t.Errorf("%q: %v, %s", args, err, &problems)
		}
	}
	if err := command(t.Context(), []string{"-isergate", filepath.Join(t.TempDir(), "none")}, t.Output(), t.Output()); err == nil || !strings.Contains(err.Error(), "make build") {
		t.Errorf("a missing binary: %v", err)
	}
}

func TestMedianAndRatios(t *testing.T) {
	if m := median([]float64{5, 1, 3}); m != 3 {
		t.Errorf("median %v, want 3", m)
	}
	if m := median([]float64{1, 2, 3, 10}); m != 2.5 {
		t.Errorf("median %v, want 2.5", m)
	}
	var r Report
	for round := range 3 { // the machine slows down from round to round; the ratio stays
		slow := float64(int(1) << round)
		r.add(workloads[0], peerTgt, Sample{PerSecond: 100 / slow})
		r.add(workloads[0], ours, Sample{PerSecond: 200 / slow})
	}
	for _, want := range []string{"| 100 IOPS (50.0–200) |", "| 2.00 (2.00–2.00) |"} {
		if !strings.Contains(r.markdown(), want) {
			t.Errorf("the report lacks %q:\n%s", want, r.markdown())
		}
	}
}

func TestReplaceFigures(t *testing.T) {
	s := marked("bench costs", nil, "new")
	const before, after = "a\n<!-- bench begin -->\nkept\n<!-- bench end -->\nb\n<!-- bench costs begin -->\n", "<!-- bench costs end -->\nc\n"
	if got, err := s.replaceIn(before + "old\n" + after); err != nil || got != before+"new\n"+after {
		t.Errorf("%v, %s", err, got)
	}
	for _, bad := range []string{"", before, s.end + s.begin} {
		if _, err := s.replaceIn(bad); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}
