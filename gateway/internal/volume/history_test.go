package volume

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/charts"
	"github.com/isergate/isergate/gateway/internal/timing"
)

func TestHistory(t *testing.T) {
	var h history
	var totals [counters]int64
	now := time.Unix(0, 0)
	pass := func(steps int, owned bool) api.History {
		now = now.Add(time.Duration(steps) * stepSeconds * time.Second)
		h.add(now, steps, totals, timing.Recent{}, owned)
		return h.describe()
	}
	if got := pass(1, true); len(got.Samples) != 1 || h.ring != nil {
		t.Fatalf("an idle volume: %+v", got)
	}
	totals = [counters]int64{charts.ReadCount: 20, charts.ReadBytes: 1000, charts.ReadTime: 10e9, charts.HitBytes: 3, charts.MissBytes: 1, charts.BucketWait: 8e9}
	got := pass(2, true)
	if s := got.Samples[2]; s.Time != 15 || s.ReadIOPS != 2 || s.ReadBytesPerSecond != 100 || *s.ReadLatencySeconds != 0.5 ||
		*s.HitRatio != 0.75 || s.WriteLatencySeconds != nil || got.Waits != (api.Waits{WindowSeconds: 15, S3Seconds: 8}) {
		t.Fatalf("%+v", got)
	}
	totals[charts.BucketWait] = 0 // reopened
	got = pass(historySteps-1, true)
	if s := got.Samples; len(s) != historySteps || s[0].Time != 15 || s[0].ReadIOPS != 2 || s[len(s)-1].ReadIOPS != 0 || got.Waits != (api.Waits{WindowSeconds: 300}) {
		t.Fatalf("an hour later: %+v, %+v", s[0], got.Waits)
	}
	if pass(1, true); h.ring != nil {
		t.Error("an idle hour takes memory")
	}
	if got := pass(1, false); len(got.Samples) != 0 {
		t.Error("a former owner keeps its history")
	}
}

func TestLoadHasTheHitRatioOfTheChart(t *testing.T) {
	var h history
	h.add(time.Time{}, 1, [counters]int64{charts.ReadCount: 4, charts.HitBytes: 1500, charts.MissBytes: 500}, timing.Recent{}, true)
	if l, s := h.load(), h.describe().Samples[0]; l.HitBytesPerSecond != 300 || l.MissBytesPerSecond != 100 || *s.HitRatio != 0.75 {
		t.Errorf("load %+v, sample %+v", l, s)
	}
}

func TestLoad(t *testing.T) {
	var h history
	totals := [counters]int64{charts.ReadCount: 30, charts.ReadBytes: 3000, charts.ReadTime: 1e9, charts.WriteCount: 90, charts.WriteBytes: 600, charts.WriteTime: 2e9}
	for i, want := range []api.Load{
		{ReadIOPS: 6, WriteIOPS: 18, ReadBytesPerSecond: 600, WriteBytesPerSecond: 120, LatencySeconds: 0.025},
		{ReadIOPS: 3, WriteIOPS: 9, ReadBytesPerSecond: 300, WriteBytesPerSecond: 60, LatencySeconds: 0.025},
		{ReadIOPS: 2, WriteIOPS: 6, ReadBytesPerSecond: 200, WriteBytesPerSecond: 40, LatencySeconds: 0.025},
		{},
	} {
		if h.add(time.Time{}, 1, totals, timing.Recent{}, true); h.load() != want {
			t.Errorf("step %d: load %+v, want %+v", i, h.load(), want)
		}
	}
}
