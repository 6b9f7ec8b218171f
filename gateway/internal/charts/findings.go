package charts

import (
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
)

// A step is slow if its peak latency is slowFactor times the median peak, within these bounds.
const (
	slowFactor = 5
	neverSlow  = float32(50 * time.Millisecond)
	alwaysSlow = float32(time.Second)
)

func (s *Store) slowPeriods(steps []row, points []api.ChartPoint, names map[uuid.UUID]string) []api.SlowPeriod {
	periods := []api.SlowPeriod{}
	var peaks []float32
	for i := range steps {
		if peak := steps[i].Values[PeakLatency]; peak > 0 {
			peaks = append(peaks, peak)
		}
	}
	if len(peaks) == 0 {
		return periods
	}
	slices.Sort(peaks)
	limit := min(max(slowFactor*peaks[(len(peaks)-1)/2], neverSlow), alwaysSlow)
	var usual Values // the sum of the other steps
	for i := range steps {
		if steps[i].Values[PeakLatency] < limit {
			usual.merge(&steps[i].Values)
		}
	}
	slow := func(i int) bool { return i < len(steps) && steps[i].Values[PeakLatency] >= limit }
	for i := 0; i < len(steps); i++ {
		if !slow(i) {
			continue
		}
		sum := steps[i]
		for ; slow(i+1) && !causesDiffer(&sum.Values, &steps[i+1].Values, &usual); i++ {
			sum.add(&steps[i+1])
		}
		p := api.SlowPeriod{Start: sum.at, End: points[i].Time, PeakLatencySeconds: sum.Values[PeakLatency] / 1e9, Node: sum.file.node.String()}
		p.Volume = s.slowest(&sum, names)
		p.Cause, p.Share = sum.cause(&usual)
		periods = append(periods, p)
	}
	return periods
}

// causesDiffer separates adjacent incidents, so that the peak of one is not blamed on the cause of
// the other. Two waits of about the same size do not split a period.
func causesDiffer(a, b, usual *Values) bool {
	const clearShare = 0.6
	causeA, shareA := a.cause(usual)
	causeB, shareB := b.cause(usual)
	return causeA != causeB && min(shareA, shareB) >= clearShare
}

// slowest names the volume that had the peak latency of a row of the site.
func (s *Store) slowest(r *row, names map[uuid.UUID]string) string {
	if len(names) == 0 {
		return ""
	}
	data, _ := s.read(r.file, r.frame.recordAt(0), r.frame.end()) // it may have just expired
	for b := range slices.Chunk(data, recordBytes) {
		if key, v, ok := decodeRecord(b); ok && v[PeakLatency] == r.Values[PeakLatency] {
			for id, name := range names {
				if keyOf(id) == key {
					return name
				}
			}
		}
	}
	return ""
}

var causes = [...]string{"journal", "replication", "s3", "backpressure", "other"}

// timePerCommand is in the order of causes.
func (v *Values) timePerCommand() (times [len(causes)]float32) {
	rest, commands := v[ReadTime]+v[WriteTime], max(1, v[ReadCount]+v[WriteCount])
	for i, wait := range v[JournalWait:LimitWait] {
		times[i], rest = wait/commands, rest-wait
	}
	times[len(times)-1] = max(0, rest) / commands
	return times
}

// cause names the wait that grew most. The largest wait would not do: in a long step, the usual
// waits outweigh a short stall.
func (v *Values) cause(usual *Values) (name string, share float32) {
	extra, total := v.timePerCommand(), float32(0)
	for i, before := range usual.timePerCommand() {
		extra[i] = max(0, extra[i]-before)
		total += extra[i]
	}
	if total == 0 {
		return "other", 1
	}
	most := slices.Max(extra[:])
	return causes[slices.Index(extra[:], most)], most / total
}

// growth fits a line, because garbage collection makes the stored size a sawtooth.
func growth(points []api.ChartPoint) *float64 {
	first := slices.IndexFunc(points, func(p api.ChartPoint) bool { return p.StoredBytes != nil })
	if first < 0 || points[len(points)-1].Time-points[first].Time < 3600 {
		return nil
	}
	var n, sumX, sumY, sumXX, sumXY float64
	for _, p := range points[first:] {
		x, y := float64(p.Time-points[first].Time)/day, float64(*p.StoredBytes-*points[first].StoredBytes)
		n, sumX, sumY, sumXX, sumXY = n+1, sumX+x, sumY+y, sumXX+x*x, sumXY+x*y
	}
	return new((n*sumXY - sumX*sumY) / (n*sumXX - sumX*sumX))
}
