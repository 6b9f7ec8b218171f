package report

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/gateway/api"
)

var (
	descHistorySet   = desc("volume_history_seconds", "Length of the history that a volume is set to keep; absent if history is off.", "volume")
	descHistoryKept  = desc("volume_history_kept_seconds", "Age of the oldest state in a volume's history; 0 until the first is in the bucket.", "volume")
	descHistoryBytes = desc("volume_history_bytes", "Bytes stored only for a volume's history.", "volume")
)

// collectHistory reports a volume that this node owns. A volume without history has no series.
func collectHistory(out chan<- prometheus.Metric, v *api.Volume) {
	h, kept := v.History, 0.0
	if h.Seconds == 0 {
		return
	}
	if !h.Start.IsZero() {
		kept = max(0, h.End.Sub(h.Start).Seconds())
	}
	out <- prometheus.MustNewConstMetric(descHistorySet, prometheus.GaugeValue, h.Seconds, v.Name)
	out <- prometheus.MustNewConstMetric(descHistoryKept, prometheus.GaugeValue, kept, v.Name)
	if !v.Storage.Measured.IsZero() {
		out <- prometheus.MustNewConstMetric(descHistoryBytes, prometheus.GaugeValue, float64(v.Storage.HistoryBytes), v.Name)
	}
}
