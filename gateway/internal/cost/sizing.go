package cost

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

// ReadPeriod is the period of Input.Reads. It is as long as that of the meters' rates.
const ReadPeriod = 7 * day

const (
	cacheSetting = "cache.read_cache"

	// The model samples about a thousand lines per cache size, so reads of this share of the cache give
	// it a hundred.
	minReadShare = 0.1
	// Misses are rare below this ratio, unless they cost minShare of the bill.
	rareMisses = 0.01
	// A size is recommended over a smaller one if it avoids this share of the present misses in addition.
	minAvoided = 0.1
)

// sizing prices the hosts' misses at several sizes of the read cache. bill is the site's total.
func (e *estimator) sizing(bill float64) *api.CacheSizing {
	out := &api.CacheSizing{Setting: cacheSetting, Verdict: api.CacheUnknown, Sizes: []api.CacheSizeCost{}, Notes: []string{}}
	if e.Reads == nil {
		out.Text = "Other sizes of the read cache are estimated once the upgrade is finalized."
		return out
	}
	out.ReadBytes, out.ObservedSeconds = e.Reads.HitBytes+e.Reads.MissBytes, float64(e.Reads.Seconds)
	if out.ReadBytes == 0 {
		out.Text = "There are too few reads to size the read cache: none of uploaded data were recorded in the last week, or since the last restart. Reads are recorded once a minute."
		return out
	}
	smallest, largest, note := e.cacheSizes()
	out.Sizes = e.sizeCosts(smallest)
	present, needed := out.Sizes[0], int64(minReadShare*float64(largest))
	rare := present.MissRatio < rareMisses && present.Total <= minShare*bill
	switch best := bestSize(out.Sizes); {
	case out.ReadBytes < needed:
		out.Sizes = out.Sizes[:1]
		out.Text = fmt.Sprintf("There are too few reads to size the read cache: hosts have read %s, and an estimate needs %s in a week.",
			units.Size(out.ReadBytes).Human(), units.Size(needed).Human())
	case rare:
		out.Verdict, out.Text = api.CacheSufficient, "A larger read cache would not help: almost all reads hit it."
	case e.Reads.Model[1] == 0:
		out.Sizes = out.Sizes[:1]
		out.Text = "There are too few reads to size the read cache: the sample contains none of the misses."
	case best == present:
		out.Verdict = api.CacheNoGain
		out.Text = "A read cache of up to four times the size would not help. Most misses are first reads, or come from scans or random reads of much more data."
	default:
		out.Verdict, out.RecommendedFactor, out.Text = api.CacheTooSmall, best.Factor, e.recommend(present, best, smallest == largest)
	}
	if note != "" {
		out.Notes = append(out.Notes, note)
	}
	if out.Verdict != api.CacheUnknown && out.ObservedSeconds < settled.Seconds() {
		out.Notes = append(out.Notes, "Reads were observed for less than a day, so the estimate cannot know which data hosts read daily.")
	}
	if e.Reads.Restarted {
		out.Notes = append(out.Notes, "A node has restarted in the last week, so a larger cache may help more than shown. If its size was changed, the downloads and prices include reads at the former size.")
	}
	return out
}

// cacheSizes returns the range of the nodes' cache sizes, and a note if they differ.
func (e *estimator) cacheSizes() (smallest, largest int64, note string) {
	var each []string
	for node, bytes := range e.CacheBytes {
		if bytes > 0 { // a witness has none
			smallest, largest = min(cmp.Or(smallest, bytes), bytes), max(largest, bytes)
			each = append(each, fmt.Sprintf("%s has %s", node, units.Size(bytes).Human()))
		}
	}
	if slices.Sort(each); smallest != largest {
		note = fmt.Sprintf("The nodes' read caches differ: %s. The table shows the smallest, and assumes that all grow by the same factor.", strings.Join(each, ", "))
	}
	return smallest, largest, note
}

// sizeCosts scales the metered traffic of reads, which includes read-ahead, in proportion to the misses.
func (e *estimator) sizeCosts(cacheBytes int64) (out []api.CacheSizeCost) {
	estimates := e.Reads.Estimates()[1:]
	for _, x := range estimates {
		share := 1.0
		if present := estimates[0].HitRatio; present < 1 {
			share = (1 - x.HitRatio) / (1 - present)
		}
		size := api.CacheSizeCost{Factor: x.Factor, CacheBytes: int64(x.Factor) * cacheBytes, MissRatio: 1 - x.HitRatio}
		for bucket, q := range e.misses {
			f := e.price(bucket, q.times(share))
			size.GetRequests, size.EgressBytes, size.Total = size.GetRequests+f.GetRequests, size.EgressBytes+f.EgressBytes, size.Total+f.Total
		}
		out = append(out, size)
	}
	return out
}

func bestSize(sizes []api.CacheSizeCost) api.CacheSizeCost {
	best := sizes[0]
	for _, x := range sizes[1:] {
		if best.MissRatio-x.MissRatio > minAvoided*sizes[0].MissRatio {
			best = x
		}
	}
	return best
}

func (e *estimator) recommend(present, best api.CacheSizeCost, uniform bool) string {
	text := fmt.Sprintf("A read cache of %g times the size would avoid %g%% of the misses", best.Factor, math.Round(100*(1-best.MissRatio/present.MissRatio)))
	if saving := present.Total - best.Total; saving >= minSaving {
		text += fmt.Sprintf(", and save %.2f %s in 30 days", saving, e.Config.Cost.Currency)
	}
	change := fmt.Sprintf("Multiply %s by %g", cacheSetting, best.Factor)
	if uniform && best.CacheBytes > 0 {
		change = fmt.Sprintf("Set %s to %s", cacheSetting, units.Size(best.CacheBytes))
	}
	if e.Clustered {
		return fmt.Sprintf("%s. %s on each node, and restart them one at a time.", text, change)
	}
	return fmt.Sprintf("%s. %s, and restart the gateway.", text, change)
}
