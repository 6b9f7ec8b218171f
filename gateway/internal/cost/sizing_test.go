package cost

import (
	"fmt"
	"strings"
	"testing"

	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/charts"
)

func TestSizing(t *testing.T) {
	model := func(twice, fourTimes int64) func(*Input) {
		return func(in *Input) { in.Reads.Model[2], in.Reads.Model[3] = twice, fourTimes }
	}
	for _, c := range []struct {
		name    string
		change  func(*Input)
		verdict string
		want    string
	}{
		{"figures", model(50, 25), api.CacheTooSmall, "[4 GiB 0.20 300 GiB 28.20][8 GiB 0.10 150 GiB 14.10][16 GiB 0.05 75 GiB 7.05]"},
		{"twice is enough", model(50, 45), api.CacheTooSmall, "avoid 50% of the misses, and save 14.10 USD in 30 days. Set cache.read_cache to 8GiB, and restart the gateway."},
		{"only four times helps", model(100, 0), api.CacheTooSmall, "to 16GiB"},
		{"scans", model(98, 95), api.CacheNoGain, "would not help"},
		{"free downloads", func(in *Input) { in.Config = configure(t, "cost: {egress_per_gib: 0, get_per_thousand: 0}") }, api.CacheTooSmall, "75% of the misses. Set"},
		{"rare but expensive misses", func(in *Input) { in.Reads.HitBytes = 1 << 40 }, api.CacheTooSmall, "save 21.15"},
		{"no misses", func(in *Input) { in.Reads.MissBytes, in.Readings = 0, nil }, api.CacheSufficient, "[16 GiB 0.00 0 GiB 0.00]"},
		{"no charts", func(in *Input) { in.Reads = nil }, api.CacheUnknown, "finalized"},
		{"no reads", func(in *Input) { in.Reads = new(charts.Reads) }, api.CacheUnknown, "too few reads"},
		{"few reads", func(in *Input) { in.CacheBytes["a"] = 1000 << 30 }, api.CacheUnknown, "28.20]There are too few reads to size the read cache: hosts have read 10 GiB, and an estimate needs 100 GiB"},
		{"no sample", func(in *Input) { in.Reads.Model = readcache.ModelMisses{} }, api.CacheUnknown, "28.20]There are too few reads"},
		{"a witness", func(in *Input) { in.Clustered, in.CacheBytes["w"] = true, 0 }, api.CacheTooSmall, "to 16GiB on each node"},
		{"different sizes", func(in *Input) { in.CacheBytes["b"] = 8 << 30 }, api.CacheTooSmall, "a has 4 GiB, b has 8 GiB"},
		{"unknown sizes", func(in *Input) { in.CacheBytes = nil }, api.CacheTooSmall, "Multiply cache.read_cache by 4"},
		{"an hour", func(in *Input) { in.Reads.Seconds = 3600 }, api.CacheTooSmall, "less than a day"},
		{"a restart", func(in *Input) { in.Reads.Restarted = true }, api.CacheTooSmall, "former size"},
	} {
		daily := api.MeterCounts{Get: 100000, DownloadedBytes: 10 << 30}
		in := Input{
			Config: configure(t, ""), State: new(catalog.State), CacheBytes: map[string]int64{"a": 4 << 30},
			Reads: &charts.Reads{HitBytes: 8 << 30, MissBytes: 2 << 30, Model: readcache.ModelMisses{200, 100, 50, 25}, Seconds: aDay},
			Readings: []Reading{{MeterReading: api.MeterReading{Recent: []api.MeterUsage{
				{Job: "read", Seconds: aDay, MeterCounts: daily}, {Job: "read", Once: true, MeterCounts: daily}, {Job: "warm", Seconds: aDay, MeterCounts: daily},
			}}}},
		}
		c.change(&in)
		s, got := Estimate(in).ReadCache, ""
		for _, x := range s.Sizes {
			got += fmt.Sprintf("[%d GiB %.2f %d GiB %.2f]", x.CacheBytes>>30, x.MissRatio, x.EgressBytes>>30, x.Total)
		}
		if got += s.Text + strings.Join(s.Notes, " "); s.Verdict != c.verdict || !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, %q; want %s, %q", c.name, s.Verdict, got, c.verdict, c.want)
		}
	}
}
