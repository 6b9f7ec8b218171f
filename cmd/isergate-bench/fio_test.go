package main

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

func TestFioReportsBecomeWindows(t *testing.T) {
	text := "a warning\n"
	for _, bins := range []string{``, `"500": 2`, `"500": 2`, `"500": 3, "900": 4`} {
		text += fmt.Sprintf("{\n  \"jobs\": [{\"write\": {\"clat_ns\": {\"bins\": {%s}}}\n  }\n  ]\n}\n", bins)
	}
	r := &recorder{done: func([]window) bool { return false }}
	out := &fioOutput{recorder: r}
	for piece := range slices.Chunk([]byte(text), 7) {
		if _, err := out.Write(piece); err != nil {
			t.Fatal(err)
		}
	}
	if len(r.windows) != 2 || r.windows[0].operations != 2 || r.windows[1].operations != 5 || r.windows[1].latencies.Quantile(0.5) != 900 {
		t.Errorf("%d windows with %d operations, want 2 and then 5", len(r.windows), merge(r.windows).operations)
	}
	if _, err := out.Write([]byte("{\"jobs\": [{\"error\": 5}]\n}\n")); err == nil {
		t.Error("a failed job was accepted")
	}
}

func FuzzParseFio(f *testing.F) {
	out := []byte(`a warning {"jobs": [{"error": 0, "read": {"total_ios": 7, "runtime": 999, "clat_ns": {"bins": {"500": 7}}}, "write": {"total_ios": 3, "runtime": 1000, "clat_ns": {"bins": {"500": 2, "900": 1}}}}]}`)
	if r, latencies, err := parseFio(out); err != nil || r.Operations != 10 || r.Elapsed != time.Second || latencies[500] != 9 || latencies[900] != 1 {
		f.Errorf("%v, %v, %v", r, latencies, err)
	}
	if _, _, err := parseFio([]byte(`{"jobs": [{"error": 5}]}`)); err == nil {
		f.Error("a failed job was accepted")
	}
	f.Add(out)
	f.Fuzz(func(t *testing.T, out []byte) {
		if r, _, err := parseFio(out); err == nil && r.Elapsed <= 0 {
			t.Errorf("the job took %v", r.Elapsed)
		}
	})
}
