package charts

import (
	"cmp"
	"os"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
)

// maxPoints bounds a reply, apart from a partial step at its start.
const maxPoints = 360

// row is a record, or the sum of those in one step of a reply.
type row struct {
	Values
	at int64
	// The source of the peak latency.
	file  fileID
	frame frame
}

// rows returns a volume's records in [from, to), oldest first. Minutes stand in for the half hours
// that are not summed yet.
func (s *Store) rows(files index, key uint64, step, from, to int64) (rows []row) {
	summed := files.summed()
	for _, id := range files.inOrder() {
		if id.step > step || id.day < from/day || id.day > to/day {
			continue
		}
		file, err := os.Open(s.path(id))
		if err != nil {
			continue // it has just expired
		}
		for _, f := range files[id] {
			if f.at < from || f.at >= to || id.step < step && summed[nodeStep{id.node, f.at / coarse}] {
				continue
			}
			if v, ok := f.find(file, key); ok {
				rows = append(rows, row{v, f.at, id, f})
			}
		}
		_ = file.Close() // only read
	}
	slices.SortStableFunc(rows, func(a, b row) int { return cmp.Compare(a.at, b.at) })
	return rows
}

func (r *row) add(later *row) {
	if later.Values[PeakLatency] > r.Values[PeakLatency] {
		r.file, r.frame = later.file, later.frame
	}
	r.merge(&later.Values)
}

// start returns the time of the first minute, or of the first half hour once minutes have expired.
func (x index) start() int64 {
	now := time.Now().Unix()
	first := map[int64]int64{fine: now, coarse: now}
	for id, frames := range x {
		for _, f := range frames {
			first[id.step] = min(first[id.step], f.at)
		}
	}
	if first[coarse]+coarse <= first[fine] {
		return first[coarse]
	}
	return first[fine]
}

// Complete says that the store has all nodes' frames up to a time. Queries end there, because a later
// step would lack the load of some nodes.
func (s *Store) Complete(until time.Time) { s.complete.Store(until.Unix()) }

// Query describes a volume, or the Site, between two Unix times. It leaves out the events.
// Slow periods name their slowest volume, if it is among names.
func (s *Store) Query(volume uuid.UUID, from, to int64, names map[uuid.UUID]string) api.Charts {
	files, err := s.snapshot()
	from = max(from, files.start()) // a new site gets finer steps
	now, source := time.Now().Unix(), int64(coarse)
	if (fileID{step: fine, day: from / day}).current(now) {
		source = fine
	}
	step := source * max(1, (to-from+source*maxPoints-1)/(source*maxPoints))
	from, to = from-from%step, min((to+step-1)/step*step, now-now%fine, cmp.Or(s.complete.Load(), now))
	out := api.Charts{StepSeconds: step, Points: []api.ChartPoint{}, SlowPeriods: []api.SlowPeriod{}}
	if err != nil {
		out.Error = err.Error()
	}
	var total Values
	for _, r := range s.rows(files, keyOf(volume), coarse, from-day-coarse, from) { // an idle volume has a record a day
		total[storedBytes] = cmp.Or(r.Values[storedBytes], total[storedBytes])
	}
	var steps []row
	for rows := s.rows(files, keyOf(volume), source, from, to); from < to; from += step {
		sum, dirty := row{at: from}, map[uuid.UUID]float32{}
		for ; len(rows) > 0 && rows[0].at < from+step; rows = rows[1:] {
			sum.add(&rows[0])
			dirty[rows[0].file.node] = max(dirty[rows[0].file.node], rows[0].Values[DirtyBytes])
		}
		if volume == Site {
			sum.Values[DirtyBytes] = 0
			for _, bytes := range dirty {
				sum.Values[DirtyBytes] += bytes
			}
		}
		if total.merge(&sum.Values); total != (Values{}) {
			sum.Values[storedBytes] = total[storedBytes]
			steps, out.Points = append(steps, sum), append(out.Points, sum.point(from, min(from+step, to)))
		}
	}
	out.SlowPeriods, out.GrowthBytesPerDay = s.slowPeriods(steps, out.Points, names), growth(out.Points)
	out.CacheEstimates = total.reads().Estimates()
	return out
}

func ratio(x, y float32) *float32 {
	if y == 0 {
		return nil
	}
	return new(x / y)
}

// Sample averages the reads and writes of a step between two Unix times.
func (v *Values) Sample(from, to int64) api.Sample {
	seconds := float32(to - from)
	return api.Sample{
		Time: to, HitRatio: ratio(v[HitBytes], v[HitBytes]+v[MissBytes]),
		ReadIOPS: v[ReadCount] / seconds, ReadBytesPerSecond: v[ReadBytes] / seconds,
		WriteIOPS: v[WriteCount] / seconds, WriteBytesPerSecond: v[WriteBytes] / seconds,
		ReadLatencySeconds: ratio(v[ReadTime]/1e9, v[ReadCount]), WriteLatencySeconds: ratio(v[WriteTime]/1e9, v[WriteCount]),
	}
}

func (v *Values) point(from, to int64) api.ChartPoint {
	length := float32(to-from) * 1e9
	p := api.ChartPoint{
		Sample: v.Sample(from, to), DirtyBytes: v[DirtyBytes], JournalWait: v[JournalWait] / length, ReplicationWait: v[ReplicationWait] / length,
		S3Wait: v[BucketWait] / length, BackpressureWait: v[BackpressureWait] / length, LimitWait: v[LimitWait] / length,
	}
	if v[PeakLatency] > 0 {
		p.PeakLatencySeconds = new(v[PeakLatency] / 1e9)
	}
	if v[storedBytes] > 0 {
		p.StoredBytes = new(v[storedBytes] - 1)
	}
	return p
}
