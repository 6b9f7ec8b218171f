package main

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestFiguresContinueAfterAFailure(t *testing.T) {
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
	ids := map[string][]ID{
		"tier":    {skewedLoad.tierID(ours)},
		"busy":    {smallNeighbour.tierID(ours), bulkNeighbour.tierID(ours), sustainedLoad.tierID(ours)},
		"writes":  {writeCases[0].writesID(ours)},
		"cold":    {coldLoad.tierID(ours)},
		"targets": {{"4 KiB random write", 1, classDurable, ours}, {"4 KiB random write", 1, classDurable, peerTgt}},
	}
	broken, measured := "busy", []string{}
	measure := func(p figurePart, file string) (err error) {
		r := Report{Machine: Machine{CPU: "test CPU"}}
		switch measured = append(measured, p.name); p.name {
		case broken:
			return errors.New("broken")
		case "aged":
			r.Aged, err = parseAged(agedOutput)
		case "fleet":
			r.Fleet = []*Timing{{fleetFailover, 777}}
		}
		for _, id := range ids[p.name] {
			r.add(id, Sample{PerSecond: 777_777, MBPerSecond: 777_777})
		}
		r.complete()
		saved, failed := json.Marshal(r)
		return errors.Join(err, failed, os.WriteFile(file, saved, 0o600))
	}

	err := figures(t.Context(), "saved", measure, t.Output())
	if page := read(performancePage); err == nil || !strings.Contains(page, "From an earlier run: busy.") || !strings.Contains(page, "777.0 s") {
		t.Fatalf("%v\n%s", err, page)
	}
	broken, measured = "", nil
	if err := figures(t.Context(), "saved", measure, io.Discard); err != nil || !slices.Equal(measured, []string{"busy"}) {
		t.Fatalf("measured %v again: %v", measured, err)
	}
	if page := read(performancePage); strings.Count(page, " cores (") != 1 || !strings.Contains(page, "test CPU") || strings.Contains(page, "earlier run") {
		t.Errorf("want one line of provenance:\n%s", page)
	}
	for _, want := range []string{"| 32 | 777,777 IOPS |", "777,777 MB/s", "777.0 s", "aged 50 GiB", "7.77×"} {
		if !strings.Contains(read(readmePage), want) {
			t.Errorf("the README lacks %q", want)
		}
	}
}
