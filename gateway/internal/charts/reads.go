package charts

import (
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/gateway/api"
)

// Reads sums the site's reads of uploaded data in a period.
type Reads struct {
	HitBytes, MissBytes int64
	Model               readcache.ModelMisses
	Seconds             int64 // since the period's first read
	// Restarted means that a node has earlier reads, which are left out: a restart empties its models,
	// and may have changed the size of its cache.
	Restarted bool
}

// Reads covers all nodes, including those that are down, for a period that ends now.
func (s *Store) Reads(period time.Duration) Reads {
	files, _ := s.snapshot() // the error concerns writing
	now := time.Now().Unix()
	var total Values
	first, restarts, restarted := now, files.restarts(), false
	for _, r := range s.rows(files, keyOf(Site), coarse, now-int64(period.Seconds()), now) {
		if r.Values[HitBytes]+r.Values[MissBytes] == 0 {
			continue
		}
		if r.at < restarts[r.file.node] {
			restarted = true
			continue
		}
		total.merge(&r.Values)
		first = min(first, r.at)
	}
	out := total.reads()
	out.Seconds, out.Restarted = now-max(first, files.start()), restarted
	return out
}

// restarts returns the Unix time at which the last run began, for each node that has several.
func (files index) restarts() map[uuid.UUID]int64 {
	runs, restarts := map[uuid.UUID]int64{}, map[uuid.UUID]int64{}
	for id := range files {
		runs[id.node] = max(runs[id.node], id.run)
	}
	for id := range files {
		if id.run != runs[id.node] {
			restarts[id.node] = runs[id.node] / int64(time.Second)
		}
	}
	return restarts
}

func (v *Values) reads() Reads {
	r := Reads{HitBytes: int64(v[HitBytes]), MissBytes: int64(v[MissBytes])}
	for i := range r.Model {
		r.Model[i] = int64(v[ModelMisses+i])
	}
	return r
}

// Estimates returns the hit ratios at half, once, twice and four times the size, or nil without reads.
func (r Reads) Estimates() (list []api.CacheEstimate) {
	if r.HitBytes+r.MissBytes == 0 {
		return nil
	}
	for i, hits := range r.Model.HitRatios(r.HitBytes, r.MissBytes) {
		list = append(list, api.CacheEstimate{Factor: float64(int(1)<<i) / 2, HitRatio: hits})
	}
	return list
}
