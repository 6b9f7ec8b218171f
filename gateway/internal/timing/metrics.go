package timing

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/gateway/internal/scrape"
	"github.com/isergate/isergate/internal/latency"
)

// The histogram's bounds double from firstBound, up to half a minute.
const (
	firstBound = 64 * time.Microsecond
	bounds     = 20
)

var kindNames = [latency.Kinds]string{"read", "write", "flush", "discard"}

type histogram struct {
	counts  [bounds + 1]uint64
	seconds float64
	used    bool
}

// Metrics counts the commands that have arrived at this node.
type Metrics struct {
	perVolume bool
	names     func() map[uuid.UUID]string
	duration  *scrape.Family

	mu       sync.Mutex                              // guards byVolume
	byVolume map[uuid.UUID]*[latency.Kinds]histogram // only the nil UUID unless perVolume
}

// NewMetrics registers the histogram. names returns those of the volumes that exist.
func NewMetrics(r prometheus.Registerer, perVolume bool, names func() map[uuid.UUID]string) *Metrics {
	labels, seconds := []string{"volume", "op"}, make([]float64, bounds)
	if !perVolume {
		labels = labels[1:]
	}
	for i := range seconds {
		seconds[i] = (firstBound << i).Seconds()
	}
	m := &Metrics{perVolume: perVolume, names: names, byVolume: map[uuid.UUID]*[latency.Kinds]histogram{}}
	m.duration = scrape.NewHistogram("isergate_command_duration_seconds",
		"Time from a command's arrival at this node to its response or abort, whichever node owns the volume.", seconds, labels...)
	r.MustRegister(scrape.NewSource([]*scrape.Family{m.duration}, m.report))
	return m
}

func (m *Metrics) add(commands []Commands) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range commands {
		c, id := &commands[i], uuid.Nil
		if c.Snapshot {
			continue
		}
		if m.perVolume {
			id = c.Volume
		}
		if m.byVolume[id] == nil {
			m.byVolume[id] = new([latency.Kinds]histogram)
		}
		h, counted := &m.byVolume[id][c.Kind], uint64(0)
		for b := range bounds {
			below := c.Ended.Below(firstBound << b)
			h.counts[b], counted = h.counts[b]+below-counted, below
		}
		h.counts[bounds] += uint64(c.Ended.Count) - counted
		h.seconds, h.used = h.seconds+c.Ended.Time.Seconds(), true
	}
}

// forgetDeleted returns the names of the remaining volumes.
func (m *Metrics) forgetDeleted() map[uuid.UUID]string {
	names := m.names()
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.byVolume, func(id uuid.UUID, _ *[latency.Kinds]histogram) bool { return m.perVolume && names[id] == "" })
	return names
}

func (m *Metrics) report(out *scrape.Sink) {
	names := m.forgetDeleted()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range slices.SortedFunc(maps.Keys(m.byVolume), func(a, b uuid.UUID) int { return slices.Compare(a[:], b[:]) }) {
		for kind := range m.byVolume[id] {
			switch h := &m.byVolume[id][kind]; {
			case !h.used:
			case !m.perVolume:
				out.Histogram(m.duration, h.counts[:], h.seconds, kindNames[kind])
			case names[id] != "":
				out.Histogram(m.duration, h.counts[:], h.seconds, names[id], kindNames[kind])
			}
		}
	}
}
