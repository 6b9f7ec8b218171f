package cost

import (
	"cmp"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/meter"
)

// line is recurring traffic in a month.
type line struct {
	bucket, volume string
	job            meter.Job
	quantities
	certain float64 // the share that counts for Result.Floor
}

// addOwners takes in what the nodes know of the volumes apart from their meters.
func (e *estimator) addOwners() {
	add := func(node string, all []api.BucketTraffic) {
		for _, t := range all {
			u := e.used[t.UUID]
			if u == nil { // deleted meanwhile
				continue
			}
			if t.Storage != nil {
				u.storage, u.snapshots, u.seconds = t.Storage, t.Snapshots, t.Seconds
				u.owner, u.dataBytes = node, cmp.Or(t.DataBytes, e.volumes[t.UUID].SizeBytes) // an older release reports none
			}
			if t.Seconds >= minSeconds {
				u.writes += float64(t.Writes) * month.Seconds() / t.Seconds
			}
		}
	}
	add("", e.Older)
	for _, r := range e.Readings {
		if r.StaleSince.IsZero() {
			add(r.Node, r.Volumes)
		}
	}
}

// addTraffic takes in the traffic of all nodes.
func (e *estimator) addTraffic() {
	inUse := map[string]bool{e.State.Standby.URL: true, e.Home: true}
	for _, url := range Buckets(e.State, e.Home) {
		inUse[url] = true
	}
	var lines []line
	for _, r := range e.Readings {
		for _, u := range r.Recent {
			l := line{u.Bucket, u.Volume, meter.Job(u.Job), quantitiesOf(u.MeterCounts), 1}
			if e.volumes[l.volume] == nil {
				l.volume = ""
			}
			if key := (jobKey{u.Bucket, u.Job}); u.Once {
				e.once[key] = e.once[key].plus(l.quantities)
				e.add(l)
			} else if l.job == meter.Lock && e.predictsLocks(u.Bucket) {
				continue
			} else if u.Seconds >= minSeconds && inUse[u.Bucket] && !e.isNew(l.volume) {
				l.quantities = l.times(e.staleShare(r.StaleSince, l.volume))
				lines = append(lines, e.extrapolate(l, u.Seconds))
			}
		}
	}
	e.recurring = append(lines, e.inferOlder(lines)...)
	for _, l := range e.recurring {
		e.add(l)
		e.addUsage(l)
		if l.job == meter.Read {
			e.misses[l.bucket] = e.misses[l.bucket].plus(l.quantities)
		}
	}
}

// isNew reports whether a volume's owner has observed it too briefly for rates.
func (e *estimator) isNew(volume string) bool {
	u := e.used[volume]
	return u != nil && u.storage != nil && u.seconds < minSeconds
}

// extrapolate turns what was counted in some seconds into a month. A periodic job that has run once
// will not run again within its period.
func (e *estimator) extrapolate(l line, seconds float64) line {
	switch l.job {
	case meter.Scrub:
		seconds = max(seconds, e.Config.Scrub.Interval.Seconds())
	case meter.Recovery:
		seconds = max(seconds, e.Config.Scrub.RecoveryInterval.Seconds())
	case meter.Lock: // until a listing tells the period, this is that of a lock of 35 days
		seconds = max(seconds, 7*day.Seconds())
	case meter.Listing:
		seconds = max(seconds, day.Seconds())
	}
	l.quantities, l.certain = l.times(month.Seconds()/seconds), min(1, seconds/day.Seconds())
	return l
}

// staleShare returns the part of a volume's window that precedes a stale reading. The node's rates
// stand in for that part, and the other nodes have counted the rest.
func (e *estimator) staleShare(taken time.Time, volume string) float64 {
	if taken.IsZero() {
		return 1
	}
	id, _ := uuid.Parse(volume) // uuid.Nil for no volume
	from, to := e.Window(id)
	if !taken.After(from) || !to.After(from) {
		return 0
	}
	return min(1, float64(taken.Sub(from))/float64(to.Sub(from)))
}

func (e *estimator) add(l line) {
	job, volume := jobKey{l.bucket, string(l.job)}, volumeKey{l.bucket, l.volume}
	e.byJob[job], e.floor[job] = e.byJob[job].plus(l.quantities), e.floor[job].plus(l.times(l.certain))
	e.byVolume[volume] = e.byVolume[volume].plus(l.quantities)
}

// addUsage notes a line for the advice.
func (e *estimator) addUsage(l line) {
	u := e.used[l.volume]
	if u == nil || l.job == meter.Warm { // no advice would reduce the requests for lists
		return
	}
	if l.job == meter.Scrub {
		u.scrubbing += l.downloaded / gib * e.prices(l.bucket).EgressPerGiB
	}
	if l.bucket == e.volumes[l.volume].Bucket {
		u.puts, u.lists, u.uploaded = u.puts+l.puts, u.lists+l.lists, u.uploaded+l.uploaded
		if l.job == meter.Read {
			u.missed += l.downloaded
		}
	}
}

// totals sums the nodes' totals, and gives each a row even if it has no recent traffic.
func (e *estimator) totals(out *api.Cost) map[jobKey]meter.Counts {
	all := map[jobKey]meter.Counts{}
	for _, r := range e.Readings {
		if out.MeteredSince.IsZero() || r.Since.Before(out.MeteredSince) {
			out.MeteredSince = r.Since
		}
		for _, t := range r.Totals {
			key := jobKey{t.Bucket, t.Job}
			sum := all[key]
			sum.Add(meter.Counts(t.MeterCounts))
			all[key], e.byJob[key] = sum, e.byJob[key].plus(quantities{})
		}
	}
	return all
}
