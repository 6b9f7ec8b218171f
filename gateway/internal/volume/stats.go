package volume

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/iser/scsi"
)

// op is a kind of work that a logical unit asks of a volume.
type op int

const (
	opRead op = iota
	opWrite
	opFlush
	opDeallocate
	opWriteSame
	opForward // a command that another node has executed
	ops
)

var opNames = [ops]string{"read", "write", "flush", "deallocate", "write_same", "forward"}

// result is how it ended, as metrics tell it.
type result int

const (
	resultOK    result = iota
	resultBusy         // back-pressure: the initiator tries again
	resultError        // everything else
	results
)

var resultNames = [results]string{"ok", "busy", "error"}

// statsVecs are the metrics of all volumes of a node.
type statsVecs struct {
	operations *prometheus.CounterVec
	bytes      *prometheus.CounterVec
	duration   *prometheus.HistogramVec
	perVolume  bool // duration has the volume label
}

func newStatsVecs(r prometheus.Registerer, perVolume bool) *statsVecs {
	durationLabels := []string{"op"}
	if perVolume {
		durationLabels = []string{"volume", "op"}
	}
	s := &statsVecs{
		perVolume: perVolume,
		operations: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "isergate_volume_operations_total", Help: "Volume operations, by result.",
		}, []string{"volume", "op", "result"}),
		bytes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "isergate_volume_bytes_total", Help: "Bytes transferred by successful operations.",
		}, []string{"volume", "op"}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "isergate_volume_operation_duration_seconds", Help: "Duration of operations; for writes, from reservation to acknowledgement.",
			Buckets: []float64{.00005, .0001, .0002, .0005, .001, .002, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 20},
		}, durationLabels),
	}
	r.MustRegister(s.operations, s.bytes, s.duration)
	return s
}

// forget drops the series of a volume.
func (s *statsVecs) forget(name string) {
	for _, opName := range opNames { // DeletePartialMatch would visit the series of all volumes
		for _, resultName := range resultNames {
			s.operations.DeleteLabelValues(name, opName, resultName)
		}
		s.bytes.DeleteLabelValues(name, opName)
		if s.perVolume {
			s.duration.DeleteLabelValues(name, opName)
		}
	}
}

// volumeStats are the metrics of one volume, looked up once.
type volumeStats struct {
	operations [ops][results]prometheus.Counter
	bytes      [ops]prometheus.Counter
	duration   [ops]prometheus.Observer
}

// of returns nil for a deleted volume. It cannot be mapped, and its series would be most of its memory.
func (s *statsVecs) of(entry *catalog.Volume) *volumeStats {
	if entry.Trashed() {
		return nil
	}
	v, name := &volumeStats{}, entry.Name
	for o, opName := range opNames {
		for r, resultName := range resultNames {
			v.operations[o][r] = s.operations.WithLabelValues(name, opName, resultName)
		}
		v.bytes[o] = s.bytes.WithLabelValues(name, opName)
		if s.perVolume {
			v.duration[o] = s.duration.WithLabelValues(name, opName)
		} else {
			v.duration[o] = s.duration.WithLabelValues(opName)
		}
	}
	return v
}

// done counts one operation.
func (s *volumeStats) done(o op, bytes int64, took time.Duration, err error) {
	if s == nil {
		return
	}
	r := resultOK
	switch {
	case err == nil:
		s.bytes[o].Add(float64(bytes))
	case errors.Is(err, scsi.ErrBusy):
		r = resultBusy
	default:
		r = resultError
	}
	s.operations[o][r].Inc()
	s.duration[o].Observe(took.Seconds())
}
