package timing

import (
	"cmp"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/latency"
)

func seconds(d time.Duration) float32 { return float32(d.Seconds()) }

func (t *totals) load(length time.Duration) api.Load {
	all, span := t.commands(), seconds(length)
	l := api.Load{
		ReadIOPS: float32(t.served[latency.Read]) / span, ReadBytesPerSecond: float32(t.bytes[latency.Read]) / span,
		WriteIOPS: float32(t.served[latency.Write]) / span, WriteBytesPerSecond: float32(t.bytes[latency.Write]) / span,
		HitBytesPerSecond: float32(t.hitBytes) / span, MissBytesPerSecond: float32(t.missBytes) / span,
		LatencySeconds: all.mean(latency.Read, latency.Write), P99LatencySeconds: seconds(all.all.P99()), WaitSeconds: seconds(t.wait),
	}
	if t.waiting != nil {
		l.WaitingCommands, l.WaitSeconds = int(t.waiting.all.Count), seconds(max(t.wait, t.waiting.all.Longest))
	}
	return l
}

// mean is in seconds, and 0 without commands.
func (t *tally) mean(kinds ...latency.Kind) float32 {
	var count, took int64
	for _, kind := range kinds {
		count, took = count+t.count[kind], took+t.time[kind]
	}
	return seconds(time.Duration(took / max(count, 1)))
}

func (b *Board) load(x subject) api.Load {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.loadLocked(x)
}

func (b *Board) loadLocked(x subject) api.Load {
	t, length, active := b.sumLocked(x, loadSteps)
	if !active {
		return api.Load{}
	}
	return t.load(length)
}

// VolumeLoad averages the commands that hosts have sent to a volume in about the last 15 seconds.
func (b *Board) VolumeLoad(volume uuid.UUID) api.Load { return b.load(subject{volume: volume}) }

// HostLoad is VolumeLoad for all volumes of one host.
func (b *Board) HostLoad(initiator string) api.Load { return b.load(subject{initiator: initiator}) }

// Recent describes a volume's commands in its newest steps.
type Recent struct {
	// Count and Time cover the commands that have ended in any way, and those that are waiting.
	Count, Time [latency.Kinds]int64
	Deferred    int64
	Longest     time.Duration // of a command or a Wait
	// TransferShare estimates the part of Time in which the host had yet to send or take data.
	TransferShare float64
	Wait          Wait // the worst; zero if there is none
}

// leastSamples is how often commands must have been seen in flight for a TransferShare.
const leastSamples = 3

// Recent covers at most the last 30 seconds.
func (b *Board) Recent(volume uuid.UUID, period time.Duration) (r Recent) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t, _, active := b.sumLocked(subject{volume: volume}, min(int64(period/Step), windowSteps))
	if !active {
		return r
	}
	all := t.commands()
	r = Recent{Count: all.count, Time: all.time, Deferred: t.deferred, Longest: max(all.all.Longest, t.wait)}
	if t.inFlight >= leastSamples {
		r.TransferShare = float64(t.inTransfer) / float64(t.inFlight)
	}
	for key, f := range b.waits.flows {
		if key.volume != volume || key.snapshot {
			continue
		}
		w := f.describe(key)
		if w.Stalled && !r.Wait.Stalled || w.Stalled == r.Wait.Stalled && longestFirst(w, r.Wait) < 0 {
			r.Wait = w
		}
	}
	return r
}

// point is a step of a chart.
type point struct {
	index                     int64
	load                      api.Load
	readLatency, writeLatency float32
	longest                   float32
}

// chart has the last five minutes of a volume or of the site.
type chart struct {
	newest int64
	points [chartSteps]point
}

func (c *chart) set(index int64, t *totals) {
	all := t.commands()
	c.newest = index
	c.points[index%chartSteps] = point{index, t.load(Step), all.mean(latency.Read), all.mean(latency.Write), seconds(max(all.all.Longest, t.wait))}
}

func (p *point) describe(index int64) api.RecentPoint {
	out := api.RecentPoint{Sample: api.Sample{Time: endOf(index).Unix()}}
	if p.index != index {
		return out
	}
	l, orNull := &p.load, func(x float32) *float32 {
		if x == 0 {
			return nil
		}
		return &x
	}
	out.ReadIOPS, out.WriteIOPS, out.ReadBytesPerSecond, out.WriteBytesPerSecond = l.ReadIOPS, l.WriteIOPS, l.ReadBytesPerSecond, l.WriteBytesPerSecond
	out.ReadLatencySeconds, out.WriteLatencySeconds, out.P99LatencySeconds = orNull(p.readLatency), orNull(p.writeLatency), orNull(l.P99LatencySeconds)
	out.LatencySeconds, out.LongestWaitSeconds = orNull(l.LatencySeconds), p.longest
	if read := l.HitBytesPerSecond + l.MissBytesPerSecond; read > 0 {
		out.HitRatio = new(l.HitBytesPerSecond / read)
	}
	return out
}

// Charts returns the last five minutes of a volume, or of the site for the nil UUID. They begin no earlier
// than this process.
func (b *Board) Charts(volume uuid.UUID) api.RecentCharts {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := api.RecentCharts{StepSeconds: int(Step / time.Second), Points: []api.RecentPoint{}, Load: b.loadLocked(subject{volume: volume})}
	c := cmp.Or(b.charts[volume], new(chart))
	for index := max(b.first, b.folded-chartSteps+1); index <= b.folded; index++ {
		out.Points = append(out.Points, c.points[index%chartSteps].describe(index))
	}
	return out
}
