package driver

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// ServeMetrics reports the health of each claim to Prometheus, because Kubernetes asks for it only
// behind an alpha feature gate. The scrape fails while the gateway is unreachable.
func (c *Controller) ServeMetrics(w http.ResponseWriter, r *http.Request) {
	volumes, _, err := c.volumes(r.Context(), "", 0)
	if err != nil {
		c.Plugin.Log.Warn("cannot list volumes for metrics", "err", err)
		http.Error(w, "cannot list volumes: see the driver's log", http.StatusServiceUnavailable)
		return
	}
	problems := prometheus.NewGaugeVec(
		prometheus.GaugeOpts{Name: "isergate_csi_volume_problem", Help: "1 while a claim's volume has a problem."},
		[]string{"volume", "claim_namespace", "claim", "status", "reason"})
	for _, v := range volumes {
		for _, p := range healthOf(v).HealthStatuses {
			problems.WithLabelValues(v.Name, v.Labels[namespaceLabel], v.Labels[claimLabel], p.Status.String(), p.Reason).Set(1)
		}
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(problems)
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(w, r)
}
