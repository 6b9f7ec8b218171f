package main

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestFiguresContinueAfterAnInterruption(t *testing.T) {
	read := func(file string) string {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	root := t.TempDir()
	for _, page := range []string{performancePage, readmePage} {
		file := filepath.Join(root, page)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), write(file, read("../../"+page), nil)); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(root)
	if err := replaceInFile(readmePage, marked("summary", nil)); err != nil {
		t.Fatal(err)
	}
	o := small(t)
	o.Parts, o.Targets, o.Cases = Parts{Steady: true, Aged: true, Fleet: true}, ours, "read-memory|read-disk"
	aged, err := parseAged(agedOutput)
	if err := errors.Join(err, os.Mkdir("saved", 0o700)); err != nil {
		t.Fatal(err)
	}
	for name, r := range map[string]*Report{"aged": {Options: o, Aged: aged}, "fleet": {Options: o, Fleet: []*Timing{{fleetFailover, 777}}}} {
		if err := (&harness{o: Options{Saved: "saved/" + name + ".json"}, report: r}).save(); err != nil {
			t.Fatal(err)
		}
	}
	interrupted, cancel := context.WithCancel(t.Context())
	defer cancel()
	var measured []string
	o.Progress = writerFunc(func(p []byte) (int, error) {
		if _, rest, found := strings.Cut(string(p), "read from "); found {
			measured = append(measured, strings.Fields(rest)[0])
			cancel()
		}
		return len(p), nil
	})
	if err := figures(interrupted, "saved", o, io.Discard); !errors.Is(err, context.Canceled) || strings.Contains(read(performancePage), "at least 50ms") {
		t.Fatalf("want a cancellation, and no partial table: %v", err)
	}
	noneLeft(t, o.Dir)
	if err := figures(t.Context(), "saved", o, io.Discard); err != nil || !strings.Contains(read(performancePage), "at least 50ms") {
		t.Fatalf("the continued run did not reach the page: %v", err)
	}
	o.Parts, o.Again, o.Cases = Parts{Steady: true}, true, "read-memory"
	if err := figures(t.Context(), "saved", o, io.Discard); err != nil || !slices.Equal(measured, []string{"memory", "disk", "memory"}) {
		t.Fatalf("measured %v: %v", measured, err)
	}
	if want := "| TCP, three nodes | 4 KiB random write, depth 32 |"; !strings.Contains(read(readmePage), want) {
		t.Errorf("the README lacks %q", want)
	}
	if strings.Contains(read(performancePage), "| 7.77 |") {
		t.Error("a rate of the aged part was published, although it has only one round")
	}
	for _, want := range []string{"777.0 s", "read from disk | 32 |"} {
		if !strings.Contains(read(performancePage), want) {
			t.Errorf("%s lacks %q", performancePage, want)
		}
	}
	o.Journal *= 2
	if err := figures(t.Context(), "saved", o, io.Discard); err == nil || !strings.Contains(err.Error(), "other sizes") {
		t.Errorf("results of two sizes were mixed: %v", err)
	}
}
