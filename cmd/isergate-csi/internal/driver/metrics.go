package driver

import (
	"fmt"
	"net/http"
	"strings"
)

var labelEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)

// ServeMetrics reports the health of each claim to Prometheus, because Kubernetes asks for it only
// behind an alpha feature gate. The scrape fails while the gateway is unreachable.
func (c *Controller) ServeMetrics(w http.ResponseWriter, r *http.Request) {
	volumes, _, err := c.volumes(r.Context(), "", 0)
	if err != nil {
		c.Plugin.Log.Warn("cannot list volumes for metrics", "err", err)
		http.Error(w, "cannot list volumes: see the driver's log", http.StatusServiceUnavailable)
		return
	}
	const name = "isergate_csi_volume_problem"
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	fmt.Fprintf(w, "# HELP %s 1 while a claim's volume has a problem.\n# TYPE %[1]s gauge\n", name)
	for _, v := range volumes {
		namespace, claim := labelEscaper.Replace(v.Labels[namespaceLabel]), labelEscaper.Replace(v.Labels[claimLabel])
		for _, problem := range healthOf(v).HealthStatuses {
			fmt.Fprintf(w, `%s{volume=%q,claim_namespace="%s",claim="%s",status=%q,reason=%q} 1`+"\n",
				name, v.Name, namespace, claim, problem.Status, problem.Reason)
		}
	}
}
