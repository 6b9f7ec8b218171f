package member

import "github.com/isergate/isergate/cluster"

// reportLoad adds the recent load of each owned volume to a report.
func (m *Member) reportLoad(r *cluster.Report) {
	for _, v := range m.volumes.All() {
		if commands, bytes := v.Rates(); commands > 0 {
			use := r.Volumes[v.ID]
			use.Load = commands + bytes>>16
			r.Volumes[v.ID] = use
		}
	}
}
