package main

import (
	"testing"
	"time"
)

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
