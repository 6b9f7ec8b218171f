// Package cost turns the observed traffic of volumes into an estimate for a month. It does no I/O.
package cost

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
)

const (
	month = 30 * 24 * time.Hour
	gib   = float64(units.GiB)
	// minSeconds is the shortest observation that is extrapolated.
	minSeconds = 20
	// settled is the observation from which an estimate has seen a whole day's cycle.
	settled = 23 * time.Hour
)

// usage is a volume's use of its bucket in a month, by all nodes.
type usage struct {
	puts, lists, gets, writes         float64
	uploaded, egress, missed, deleted float64            // bytes
	storage                           *api.VolumeStorage // nil if no owner reported
	snapshots                         api.SnapshotCounts
	seconds                           float64 // that the owner observed
}

func (u *usage) add(t api.BucketTraffic) {
	if t.Storage != nil {
		u.storage, u.snapshots, u.seconds = t.Storage, t.Snapshots, t.Seconds
	}
	if t.Seconds < minSeconds {
		return
	}
	monthly := func(n int64) float64 { return float64(n) * month.Seconds() / t.Seconds }
	u.puts += monthly(t.Requests.Put)
	u.lists += monthly(t.Requests.List)
	u.gets += monthly(t.Requests.Get + t.Requests.Head)
	u.writes += monthly(t.Writes)
	u.uploaded += monthly(t.UploadedBytes)
	u.egress += monthly(t.DownloadedBytes)
	u.deleted += monthly(t.DeletedBytes)
	u.missed += monthly(t.MissBytes)
}

// Estimate prices the traffic that all nodes have reported. c is complete.
func Estimate(c *config.Config, clustered bool, volumes []catalog.Volume, schedules []catalog.Schedule, mirrors []catalog.Mirror, traffic []api.BucketTraffic) api.Cost {
	p := api.Prices{
		Currency: c.Cost.Currency, StoragePerGiB: *c.Cost.StoragePerGiB, PutPerThousand: *c.Cost.PutPerThousand,
		GetPerThousand: *c.Cost.GetPerThousand, EgressPerGiB: *c.Cost.EgressPerGiB,
	}
	used := make(map[string]usage, len(volumes))
	for _, t := range traffic {
		u := used[t.UUID]
		u.add(t)
		used[t.UUID] = u
	}
	scheduled := map[uuid.UUID][]catalog.Schedule{}
	for _, x := range schedules {
		for _, id := range x.Volumes {
			scheduled[id] = append(scheduled[id], x)
		}
	}
	out := api.Cost{Prices: p, Volumes: []api.VolumeCost{}, Unreachable: []api.UnreachableNode{}}
	var observed []float64
	for _, v := range volumes {
		u := used[v.ID.String()]
		x := price(p, u)
		x.Name, x.UUID, x.Notes = v.Name, v.ID.String(), notes([]catalog.Volume{v}, used)
		x.Advice = adviser{c, clustered, p, v, scheduled[v.ID], u}.advice(x.Total)
		out.CostAmounts = out.Plus(x.CostAmounts)
		for _, m := range mirrors {
			if m.Source == v.Bucket && !m.Switched {
				there := priceMirror(c, p, m, u)
				x.Mirrors = append(x.Mirrors, there)
				addMirror(&out, there)
			}
		}
		out.Volumes = append(out.Volumes, x)
		if u.storage != nil {
			observed = append(observed, u.seconds)
		}
	}
	slices.SortFunc(out.Volumes, func(x, y api.VolumeCost) int {
		return cmp.Or(cmp.Compare(y.Total, x.Total), cmp.Compare(x.Name, y.Name))
	})
	if len(observed) > 0 {
		out.ObservedSeconds = slices.Min(observed)
	}
	out.Notes = notes(volumes, used)
	return out
}

// notes states the limits of the estimate for these volumes.
func notes(volumes []catalog.Volume, used map[string]usage) []string {
	var unowned, unobserved, brief, unmeasured, unbilled []string
	for _, v := range volumes {
		if strings.HasPrefix(v.Bucket, "file:") || strings.HasPrefix(v.Bucket, "mem:") {
			unbilled = append(unbilled, v.Name)
		}
		u := used[v.ID.String()]
		switch {
		case u.storage == nil:
			unowned = append(unowned, v.Name)
			continue
		case u.seconds < minSeconds:
			unobserved = append(unobserved, v.Name)
		case u.seconds < settled.Seconds():
			brief = append(brief, v.Name)
		}
		if u.storage.Measured.IsZero() {
			unmeasured = append(unmeasured, v.Name)
		}
	}
	out := []string{}
	note := func(names []string, format string, args ...any) {
		if len(names) > 0 {
			out = append(out, fmt.Sprintf(format, append([]any{units.Names("volume", names)}, args...)...))
		}
	}
	name := "NAME"
	if len(unmeasured) == 1 {
		name = unmeasured[0]
	}
	note(unmeasured, `The storage of %s is unmeasured, and may be several times too high or too low. To measure it, run "isergate volume gc %s --dry-run".`, name)
	note(unobserved, "Requests and egress are missing for %s, observed too briefly. Ask again in a minute.")
	note(brief, "Rates of %s were observed for less than a day, so they may miss or exaggerate nightly jobs, the scrub and garbage collection.")
	note(unowned, "Storage and uploads are missing for %s, because no owner reported.")
	note(unbilled, "A directory or memory bucket holds %s. The estimate uses the prices of an object store.")
	return out
}

func amounts(storage, requests, egress float64) api.CostAmounts {
	return api.CostAmounts{Storage: storage, Requests: requests, Egress: egress, Total: storage + requests + egress}
}

func price(p api.Prices, u usage) api.VolumeCost {
	x := api.VolumeCost{PutRequests: int64(u.puts + u.lists), GetRequests: int64(u.gets), EgressBytes: int64(u.egress), ObservedSeconds: u.seconds}
	x.Unmeasured, x.Unobserved = u.storage == nil || u.storage.Measured.IsZero(), u.seconds < minSeconds
	if u.storage != nil {
		x.StoredBytes = u.storage.StoredBytes
	}
	x.CostAmounts = amounts(
		float64(x.StoredBytes)/gib*p.StoragePerGiB,
		((u.puts+u.lists)*p.PutPerThousand+u.gets*p.GetPerThousand)/1000,
		u.egress/gib*p.EgressPerGiB)
	return x
}
