package cost

import (
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
)

// priceMirror derives a volume's cost in a mirror from its use of the source. The mirror gets the same
// uploads, keeps what was deleted during its delay, and is read only by the scrub.
func priceMirror(c *config.Config, p api.Prices, m catalog.Mirror, source usage) api.MirrorCost {
	there := usage{puts: source.puts}
	if source.storage != nil {
		stored := float64(source.storage.StoredBytes) + source.deleted*float64(m.DeleteAfter)/float64(month)
		there.storage = &api.VolumeStorage{StoredBytes: int64(stored)}
		if !c.Scrub.Disabled && !c.Scrub.NoReads {
			there.egress = stored * float64(month) / float64(c.Scrub.ReadPeriod)
			there.gets = there.egress / float64(c.Cache.Object)
		}
	}
	x := price(p, there)
	return api.MirrorCost{
		Name: m.Name, CostAmounts: x.CostAmounts, StoredBytes: x.StoredBytes, PutRequests: x.PutRequests, GetRequests: x.GetRequests, EgressBytes: x.EgressBytes,
	}
}

// addMirror adds one volume's cost in a mirror to the totals.
func addMirror(out *api.Cost, x api.MirrorCost) {
	out.CostAmounts = out.Plus(x.CostAmounts)
	i := slices.IndexFunc(out.Mirrors, func(m api.MirrorCost) bool { return m.Name == x.Name })
	if i < 0 {
		out.Mirrors = append(out.Mirrors, x)
		return
	}
	m := &out.Mirrors[i]
	m.CostAmounts, m.StoredBytes, m.EgressBytes = m.Plus(x.CostAmounts), m.StoredBytes+x.StoredBytes, m.EgressBytes+x.EgressBytes
	m.PutRequests, m.GetRequests = m.PutRequests+x.PutRequests, m.GetRequests+x.GetRequests
}
