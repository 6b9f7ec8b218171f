package report

import (
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/scrape"
)

func (a *Service) conditions(sessions []api.Session) *api.Conditions {
	c := &api.Conditions{Certificates: a.opt.Health.Certificates(), Hosts: map[string]time.Time{}, Undecided: a.undecided(), Settings: a.opt.Health.Settings()}
	if v := a.opt.Settings(); len(v.Pending) > 0 {
		c.Restart = &api.PendingRestart{Keys: v.Pending, AgeSeconds: time.Since(v.PendingSince).Seconds()}
	}
	c.Reach = a.opt.Buckets.Reach()
	c.Faults = slices.Concat(a.opt.Events.Faults(), a.collectionFaults(), a.opt.Buckets.Faults(), a.opt.Volumes.SnapshotFaults(), a.opt.Frontend.Faults(), a.jobFaults())
	c.Faults = append(c.Faults, a.opt.Volumes.JournalFaults()...)
	for _, s := range sessions {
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
func (a collector) collectExpiry(out *scrape.Sink) {
	for kind, all := range map[string][]api.Validity{"certificate": a.opt.Health.Certificates(), "token": expiringTokens(new(a.opt.Catalog.State()))} {
		if len(all) > 0 {
			first := slices.MinFunc(all, func(x, y api.Validity) int { return x.Until.Compare(y.Until) })
			out.Gauge(descExpiry, float64(first.Until.Unix()), kind)
		}
	}
}
