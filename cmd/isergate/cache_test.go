package main

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestCacheReportExplainsItsFigures(t *testing.T) {
	const mib = 1 << 20
	var v api.Volume
	v.SizeBytes = 32 * mib
	for done, explains := range map[int64]bool{24 * mib: true, 32 * mib: false} {
		v.Cache = api.VolumeCache{Mode: "auto", HitBytes: 31 * mib, MissBytes: mib, HitRatio: new(0.97), ReadFetchedBytes: 14 * mib, Prefetch: &api.Prefetch{DoneBytes: done}}
		var out strings.Builder
		printCache(&out, v)
		if text := out.String(); !strings.Contains(text, "read-ahead downloaded 14 MiB") || strings.Contains(text, "still in the journal") != explains {
			t.Error(text)
		}
	}
}
