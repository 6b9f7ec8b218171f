package report

import (
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// conditions takes this node's view of the volumes.
func (a *Service) conditions(volumes []api.Volume) *api.Conditions {
	c := &api.Conditions{Certificates: a.opt.Health.Certificates(), Hosts: map[string]time.Time{}}
	// A collector that ends with its volume's ownership raises no event.
	self, stopped := a.opt.Catalog.State().Node.String(), map[string]bool{}
	for i := range volumes {
		if v := &volumes[i]; (v.Owner == "" || v.Owner == self) && v.Storage.Waiting != "" {
			stopped[v.UUID] = true
		}
	}
	// Nor does an address that is removed from a failed adapter.
	unbound := slices.ContainsFunc(a.opt.Frontend.RDMALinks(), func(l api.RDMALink) bool { return l.Error != "" })
	c.Faults = slices.DeleteFunc(a.opt.Events.Faults(), func(f api.Fault) bool {
		return f.Type == "collection_failing" && !stopped[f.Volume] || f.Type == "rdma_unavailable" && !unbound
	})
	c.Faults = slices.Concat(c.Faults, a.opt.Buckets.Faults(), a.opt.Volumes.SnapshotFaults())
	for _, s := range a.opt.Frontend.Sessions() {
		if since, known := c.Hosts[s.Initiator]; !s.Discovery && (!known || s.Started.Before(since)) {
			c.Hosts[s.Initiator] = s.Started
		}
	}
	return c
}

func expiringTokens(state *catalog.State) (all []api.Validity) {
	for _, t := range state.Tokens {
		if !t.Expires.IsZero() {
			all = append(all, api.Validity{Name: t.Name, From: t.Created, Until: t.Expires})
		}
	}
	return all
}

var descExpiry = desc("credential_expiry_timestamp_seconds", "When this node's first certificate, or the first token, expires.", "kind")

// collectExpiry omits the names of tokens, because metrics need no authentication.
func (a collector) collectExpiry(out chan<- prometheus.Metric) {
	for kind, all := range map[string][]api.Validity{"certificate": a.opt.Health.Certificates(), "token": expiringTokens(new(a.opt.Catalog.State()))} {
		if len(all) > 0 {
			first := slices.MinFunc(all, func(x, y api.Validity) int { return x.Until.Compare(y.Until) })
			out <- prometheus.MustNewConstMetric(descExpiry, prometheus.GaugeValue, float64(first.Until.Unix()), kind)
		}
	}
}
