package cost

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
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
	// usableShare is the part of a cache that hot data may fill: 90 % of what the index leaves.
	usableShare = 0.875
	// The volumes that miss the cache are the fewest that cause this share of the downloads.
	mainMisses = 0.9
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
	all := e.sizeForAll(present)
	switch best, large := bestSize(out.Sizes), e.largeSize(out.Sizes, all); {
	case out.ReadBytes < needed:
		out.Sizes = out.Sizes[:1]
		out.Text = fmt.Sprintf("There are too few reads to size the read cache: hosts have read %s, and an estimate needs %s in a week.",
			units.Size(out.ReadBytes).Human(), units.Size(needed).Human())
	case rare:
		out.Verdict, out.Text = api.CacheSufficient, "A larger read cache would not help: almost all reads hit it."
	case e.Reads.Model[1] == 0:
		out.Sizes = out.Sizes[:1]
		out.Text = "There are too few reads to size the read cache: the sample contains none of the misses."
	case large.Factor > 0:
		out.Sizes = append(out.Sizes, large)
		out.Verdict, out.RecommendedFactor, out.Text = api.CacheTooSmall, large.Factor, e.recommend(present, large, smallest == largest)
		out.Notes = append(out.Notes, "The largest size is calculated to hold the data that hosts read. If guests scan their disks, fewer scans would help too.")
	case best != present:
		out.Verdict, out.RecommendedFactor, out.Text = api.CacheTooSmall, best.Factor, e.recommend(present, best, smallest == largest)
	case out.ObservedSeconds < settled.Seconds(): // the larger models are cold at first, like a cache
		out.Sizes = out.Sizes[:1]
		out.Text = fmt.Sprintf("There are too few reads to size the read cache: in %s, most misses may be first reads. Ask again after a day of use.",
			units.SpellDuration(max(time.Minute, (time.Duration(e.Reads.Seconds)*time.Second).Round(time.Minute))))
	default:
		out.Verdict = api.CacheNoGain
		out.Text = "A read cache of up to four times the size would not help. Most misses are first reads, or come from scans or random reads of much more data."
	}
	if undecided := out.Verdict == api.CacheUnknown || out.Verdict == api.CacheNoGain; undecided && !rare && all.Factor > 1 {
		out.Text += fmt.Sprintf(" A cache of %s would hold all data of the volumes that miss it.", units.Size(all.CacheBytes).Human())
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

// missingVolumes returns the volumes that cause most of the reads' downloads, or all until those are metered.
func (e *estimator) missingVolumes() (volumes []*usage) {
	var total, sum float64
	for _, u := range e.used {
		total += u.missed
	}
	byMisses := func(a, b *usage) int {
		return cmp.Or(cmp.Compare(b.missed, a.missed), cmp.Compare(a.dataBytes, b.dataBytes))
	}
	for _, u := range slices.SortedFunc(maps.Values(e.used), byMisses) {
		if total > 0 && sum >= mainMisses*total {
			break
		}
		sum, volumes = sum+u.missed, append(volumes, u)
	}
	return volumes
}

// sizeForAll returns the size at which each node holds all data of its missing volumes, so that only
// first reads miss. It is zero if that is not known.
func (e *estimator) sizeForAll(present api.CacheSizeCost) api.CacheSizeCost {
	byOwner, most := map[string]int64{}, int64(0)
	for _, u := range e.missingVolumes() {
		byOwner[u.owner] += u.dataBytes
		most = max(most, byOwner[u.owner])
	}
	if present.CacheBytes == 0 {
		return api.CacheSizeCost{}
	}
	return holding(float64(most)/float64(present.CacheBytes), present)
}

// holding returns the size for data of so many times the present size.
func holding(times float64, present api.CacheSizeCost) api.CacheSizeCost {
	factor := math.Ceil(times / usableShare)
	return api.CacheSizeCost{Factor: factor, CacheBytes: int64(factor) * present.CacheBytes}
}

// largeSize returns a size beyond the models' if the largest of those leaves much of the misses, and
// hosts are known to read the same data again. Otherwise it returns zero.
func (e *estimator) largeSize(sizes []api.CacheSizeCost, all api.CacheSizeCost) (none api.CacheSizeCost) {
	present, twice, last := sizes[0], sizes[1], sizes[len(sizes)-1]
	gain := func(x api.CacheSizeCost) float64 { return 1 - x.MissRatio/present.MissRatio }
	if all.Factor <= last.Factor || present.MissRatio == 0 || gain(last) > 2.0/3 {
		return none
	}
	// With uniform reads of n times the cache, each further cache avoids 1/(n-1) of the misses. The
	// gain of skewed reads flattens instead. Cold models understate the gain, and so overstate n.
	if growing := gain(last) > 0 && gain(last) >= 2*gain(twice); growing {
		switch uniform := holding(1+(last.Factor-1)/gain(last), present); {
		case uniform.Factor < all.Factor && gain(last) >= 2.5*gain(twice):
			return uniform
		case uniform.Factor >= all.Factor/2 && uniform.Factor <= 2*all.Factor:
			return all
		}
	}
	var downloaded, data float64
	for _, u := range e.missingVolumes() {
		downloaded += u.missed * min(float64(e.Reads.Seconds), u.seconds) / month.Seconds()
		data += float64(u.dataBytes)
	}
	if repeated := downloaded >= 2*data; repeated && gain(last) < 0.5 {
		return all
	}
	return none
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
	avoided := fmt.Sprintf("%g%%", math.Round(100*(1-best.MissRatio/present.MissRatio)))
	if best.MissRatio == 0 {
		avoided = "almost all"
	}
	text := fmt.Sprintf("A read cache of %.0f times the size would avoid %s of the misses", best.Factor, avoided)
	if saving := present.Total - best.Total; saving >= minSaving {
		text += fmt.Sprintf(", and save %.2f %s in 30 days", saving, e.Config.Cost.Currency)
	}
	change := fmt.Sprintf("Multiply %s by %.0f", cacheSetting, best.Factor)
	if uniform && best.CacheBytes > 0 {
		change = fmt.Sprintf("Set %s to %s", cacheSetting, units.Size(best.CacheBytes))
	}
	if larger := *e.Config; units.Size(best.CacheBytes) > config.LargestReadCache(larger.Memory) {
		larger.Cache.ReadCache = units.Size(best.CacheBytes)
		change += fmt.Sprintf(" and set memory to %s", larger.SuitableMemory())
	}
	if e.Clustered {
		return fmt.Sprintf(`%s. %s on each node with "isergate config set", which prints the steps of the restart.`, text, change)
	}
	return fmt.Sprintf("%s. %s, and restart the gateway.", text, change)
}
