package cost

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/uuid"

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
		{"a minute without gain", func(in *Input) { model(98, 95)(in); in.Reads.Seconds = 50 }, api.CacheUnknown, "28.20]There are too few reads to size the read cache: in 1 minute,"},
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

func TestSizingBeyondTheModels(t *testing.T) {
	type volume struct {
		node                   string
		dataGiB, downloadedGiB int64
	}
	// uniform returns the models' misses for uniform reads of so many GiB.
	uniform := func(gib int64) (m readcache.ModelMisses) {
		for i := range m {
			m[i] = 1e6 * max(0, gib-2<<i) / gib
		}
		return m
	}
	flat := readcache.ModelMisses{1000, 1000, 1000, 1000}
	for _, c := range []struct {
		name    string
		model   readcache.ModelMisses
		seconds int64
		volumes []volume
		verdict string
		factor  float64
		want    string
	}{
		{"eight times", uniform(32), aDay, []volume{{"a", 32, 10}}, api.CacheTooSmall, 10, "almost all of the misses, and save 28.20 USD in 30 days. Set cache.read_cache to 40GiB, and"},
		{"a large disk", uniform(200), aDay, []volume{{"a", 200, 10}}, api.CacheTooSmall, 58, "to 232GiB, and"},
		{"a huge disk", uniform(2048), aDay, []volume{{"a", 2048, 10}}, api.CacheTooSmall, 586, "to 2344GiB and set memory to 37GiB, and"},
		{"a part of a disk", uniform(200), aDay, []volume{{"a", 2048, 10}}, api.CacheTooSmall, 58, "to 232GiB"},
		{"four times is enough", uniform(16), aDay, []volume{{"a", 2048, 10}}, api.CacheTooSmall, 4, "to 16GiB"},
		{"skewed reads", readcache.ModelMisses{2000, 1000, 700, 600}, aDay, []volume{{"a", 2048, 10}}, api.CacheTooSmall, 2, "to 8GiB"},
		{"a flattening gain", readcache.ModelMisses{2000, 1000, 800, 580}, aDay, []volume{{"a", 2048, 10}}, api.CacheTooSmall, 4, "to 16GiB"},
		{"repeated scans", flat, aDay, []volume{{"a", 87, 300}}, api.CacheTooSmall, 25, "fewer scans"},
		{"first reads", flat, aDay, []volume{{"a", 87, 50}}, api.CacheNoGain, 0, "A cache of 100 GiB would hold"},
		{"a minute", flat, 60, []volume{{"a", 87, 1}}, api.CacheUnknown, 0, "after a day of use. A cache of 100 GiB would hold"},
		{"one owner", flat, aDay, []volume{{"a", 87, 300}, {"a", 87, 300}}, api.CacheTooSmall, 50, "to 200GiB"},
		{"two owners", flat, aDay, []volume{{"a", 87, 300}, {"b", 87, 300}}, api.CacheTooSmall, 25, "to 100GiB"},
		{"a quiet archive", flat, aDay, []volume{{"a", 87, 300}, {"a", 9000, 1}}, api.CacheTooSmall, 25, "to 100GiB"},
	} {
		in := Input{
			Config: configure(t, ""), State: new(catalog.State), CacheBytes: map[string]int64{"a": 4 << 30, "b": 4 << 30},
			Reads: &charts.Reads{HitBytes: 1 << 30, MissBytes: 9 << 30, Model: c.model, Seconds: c.seconds},
		}
		for _, v := range c.volumes {
			id, seconds := uuid.New(), float64(c.seconds)
			in.State.Volumes = append(in.State.Volumes, catalog.Volume{ID: id, Name: id.String(), SizeBytes: 16 << 40})
			in.Readings = append(in.Readings, Reading{Node: v.node, MeterReading: api.MeterReading{
				Volumes: []api.BucketTraffic{{UUID: id.String(), Seconds: seconds, Storage: new(api.VolumeStorage), DataBytes: v.dataGiB << 30}},
				Recent: []api.MeterUsage{{
					Job: "read", Volume: id.String(), Seconds: seconds, MeterCounts: api.MeterCounts{Get: 100000, DownloadedBytes: v.downloadedGiB << 30},
				}},
			}})
		}
		s := Estimate(in).ReadCache
		got := s.Text + " " + strings.Join(s.Notes, " ")
		if s.Verdict != c.verdict || s.RecommendedFactor != c.factor || !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, factor %v, %q; want %s, %v, %q", c.name, s.Verdict, s.RecommendedFactor, got, c.verdict, c.factor, c.want)
		}
		if last := s.Sizes[len(s.Sizes)-1]; last.Factor < c.factor {
			t.Errorf("%s: the table ends at %v times", c.name, last.Factor)
		}
	}
}
