// Package cost turns the readings of the nodes' meters into an estimate for a month. It does no I/O.
package cost

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/charts"
	"github.com/isergate/isergate/gateway/units"
)

const (
	day   = 24 * time.Hour
	month = 30 * day
	gib   = float64(units.GiB)
	// minSeconds is the shortest observation that is extrapolated.
	minSeconds = 20
	// settled is the observation from which an estimate has seen a whole day's cycle.
	settled = 23 * time.Hour
)

// Input is what one node has gathered from the site.
type Input struct {
	Config    *config.Config // complete
	Clustered bool
	State     *catalog.State
	Home      string // the bucket of new volumes
	Readings  []Reading
	Older     []api.BucketTraffic // of the nodes that have no meter
	Listing   *api.BucketListing  // may be nil
	// Window returns the time that this node's rates of a volume cover. Only stale readings need it.
	Window func(uuid.UUID) (from, to time.Time)

	Reads      *charts.Reads    // nil while the site records no charts
	CacheBytes map[string]int64 // the known sizes of the read caches, by the node's name
}

// Reading is the reading of one node.
type Reading struct {
	api.MeterReading
	Node string // for notes
	// StaleSince is when it was taken, if the node has not answered since then.
	StaleSince time.Time
}

// Result is an estimate.
type Result struct {
	api.Cost
	// Floor is Jobs without guesses: it has no unmeasured storage, and takes an observation of less than
	// a day for the whole day. A burst on the first day therefore does not inflate it.
	Floor []api.JobCost
}

// estimator sums the lines of a bill in each way that a Result shows them.
type estimator struct {
	Input
	volumes  map[string]*catalog.Volume // by UUID, like the next three
	used     map[string]*usage
	measured map[string]bool
	older    map[string]bool

	byJob, floor, once map[jobKey]quantities
	byVolume           map[volumeKey]quantities // "" is no volume
	misses             map[string]quantities    // the recurring part of meter.Read, by bucket
	byBucket           map[string]quantities
	recurring          []line // the traffic
}

type (
	jobKey    struct{ bucket, job string }
	volumeKey struct{ bucket, volume string }
)

// Estimate prices the storage and the traffic that the nodes have reported.
func Estimate(in Input) Result {
	e := &estimator{
		Input: in, volumes: map[string]*catalog.Volume{}, used: map[string]*usage{}, measured: map[string]bool{}, older: map[string]bool{},
		byJob: map[jobKey]quantities{}, floor: map[jobKey]quantities{}, once: map[jobKey]quantities{}, byVolume: map[volumeKey]quantities{},
		misses: map[string]quantities{},
	}
	for i, v := range in.State.Volumes {
		e.volumes[v.ID.String()], e.used[v.ID.String()] = &in.State.Volumes[i], new(usage)
	}
	e.addOwners()
	e.addTraffic()
	e.addStorage()
	e.addRetention()
	e.sumBuckets()
	// The trash always has new entries, so notes on them would never end.
	live := slices.DeleteFunc(slices.Clone(in.State.Volumes), func(v catalog.Volume) bool { return v.Trashed() })
	out := api.Cost{Prices: e.prices(in.Home), Volumes: e.volumeCosts(), Unreachable: []api.UnreachableNode{}, Notes: e.notes(live)}
	out.Trash = sumTrash(out.Volumes)
	metered := e.totals(&out)
	out.Jobs = e.jobCosts(e.byJob)
	for i := range out.Jobs {
		x := &out.Jobs[i]
		key := jobKey{x.Bucket, x.Job}
		x.Once, x.Metered = e.price(x.Bucket, e.once[key]).Total, api.MeterCounts(metered[key])
		out.CostAmounts = out.Plus(x.CostAmounts)
	}
	e.divideRest(&out)
	out.ReadCache = e.sizing(out.Total)
	var observed []float64
	for _, v := range live {
		if u := e.used[v.ID.String()]; u.storage != nil {
			observed = append(observed, u.seconds)
		}
	}
	if len(observed) > 0 {
		out.ObservedSeconds = slices.Min(observed)
	}
	floor := e.jobCosts(e.floor)
	if b := in.Config.Cost.MonthlyBudget; b != nil && *b > 0 {
		out.Budget = *b
		for _, x := range floor {
			out.BudgetedTotal += x.Total
		}
	}
	out.Notes = append(append(out.Notes, e.siteNotes()...), e.retentionNotes()...)
	e.addStores(&out)
	for _, note := range e.disagreements() {
		out.Notes = append(out.Notes, note)
		for i := range out.Volumes {
			out.Volumes[i].Notes = append(out.Volumes[i].Notes, note)
		}
	}
	return Result{out, floor}
}

func (e *estimator) prices(bucket string) api.Prices {
	return configured(e.Config.Cost, e.State, bucket)
}

func (e *estimator) price(bucket string, q quantities) api.CostFigures { return q.at(e.billed(bucket)) }

// mirrorAt returns the mirror at a URL, unless that has replaced its source.
func (e *estimator) mirrorAt(url string) *catalog.Mirror {
	if m := e.State.MirrorAt(url); m != nil && !m.Switched {
		return m
	}
	return nil
}

// mirrorsOf returns the mirrors of a bucket.
func (e *estimator) mirrorsOf(url string) []catalog.Mirror {
	return slices.DeleteFunc(slices.Clone(e.State.Mirrors), func(m catalog.Mirror) bool { return m.Source != url || m.Switched })
}

func (e *estimator) jobCosts(all map[jobKey]quantities) (out []api.JobCost) {
	for key, q := range all {
		x := api.JobCost{Bucket: key.bucket, Job: key.job, CostFigures: e.price(key.bucket, q)}
		if m := e.mirrorAt(key.bucket); m != nil {
			x.Mirror = m.Name
		}
		out = append(out, x)
	}
	slices.SortFunc(out, func(x, y api.JobCost) int {
		return cmp.Or(cmp.Compare(y.Total, x.Total), cmp.Compare(x.Bucket, y.Bucket), cmp.Compare(x.Job, y.Job))
	})
	return out
}

func (e *estimator) volumeCosts() []api.VolumeCost {
	scheduled := map[uuid.UUID][]catalog.Schedule{}
	for _, x := range e.State.ActiveSchedules() {
		for _, id := range x.Volumes {
			scheduled[id] = append(scheduled[id], x)
		}
	}
	out := []api.VolumeCost{}
	for _, v := range e.State.Volumes {
		id := v.ID.String()
		u, f := e.used[id], e.price(v.Bucket, e.byVolume[volumeKey{v.Bucket, id}])
		x := api.VolumeCost{
			Name: v.Name, UUID: id, CostAmounts: f.CostAmounts, StoredBytes: f.StoredBytes, PutRequests: f.PutRequests, GetRequests: f.GetRequests, EgressBytes: f.EgressBytes,
			Unmeasured: !e.measured[id], Unobserved: u.seconds < minSeconds, ObservedSeconds: u.seconds, Notes: e.notes([]catalog.Volume{v}),
			Advice: adviser{e.Config, e.Clustered, e.billed(v.Bucket), v, scheduled[v.ID], *u}.advice(f.Total),
		}
		if x.Trashed = v.Trashed(); x.Trashed {
			x.Advice = []api.CostAdvice{}
		}
		for _, m := range e.mirrorsOf(v.Bucket) {
			x.Mirrors = append(x.Mirrors, e.mirrorCost(&m, e.byVolume[volumeKey{m.URL, id}]))
		}
		out = append(out, x)
	}
	slices.SortFunc(out, func(x, y api.VolumeCost) int {
		return cmp.Or(cmp.Compare(y.Total, x.Total), cmp.Compare(x.Name, y.Name))
	})
	return out
}

// sumTrash returns nil if the trash is empty.
func sumTrash(volumes []api.VolumeCost) *api.TrashCost {
	var t api.TrashCost
	for _, v := range volumes {
		if v.Trashed {
			t.Entries++
			t.CostAmounts, t.StoredBytes, t.EgressBytes = t.Plus(v.CostAmounts), t.StoredBytes+v.StoredBytes, t.EgressBytes+v.EgressBytes
			t.PutRequests, t.GetRequests = t.PutRequests+v.PutRequests, t.GetRequests+v.GetRequests
		}
	}
	if t.Entries == 0 {
		return nil
	}
	return &t
}

func (e *estimator) mirrorCost(m *catalog.Mirror, q quantities) api.MirrorCost {
	f := e.price(m.URL, q)
	return api.MirrorCost{
		Name: m.Name, CostAmounts: f.CostAmounts, StoredBytes: f.StoredBytes, PutRequests: f.PutRequests, GetRequests: f.GetRequests, EgressBytes: f.EgressBytes,
	}
}

// divideRest gives all that the volumes' own buckets do not charge to the mirrors, or to no volume.
func (e *estimator) divideRest(out *api.Cost) {
	rest := map[string]quantities{}
	for key, q := range e.byVolume {
		if v := e.volumes[key.volume]; v == nil || v.Bucket != key.bucket {
			rest[key.bucket] = rest[key.bucket].plus(q)
		}
	}
	for _, m := range e.State.Mirrors {
		if !m.Switched {
			x := e.mirrorCost(&m, rest[m.URL])
			if p := e.prices(m.URL); p != out.Prices {
				x.Prices = &p
			}
			out.Mirrors = append(out.Mirrors, x)
			delete(rest, m.URL)
		}
	}
	for _, bucket := range slices.Sorted(maps.Keys(rest)) {
		f, u := e.price(bucket, rest[bucket]), &out.Unassigned
		u.CostAmounts, u.StoredBytes, u.EgressBytes = u.Plus(f.CostAmounts), u.StoredBytes+f.StoredBytes, u.EgressBytes+f.EgressBytes
		u.PutRequests, u.GetRequests = u.PutRequests+f.PutRequests, u.GetRequests+f.GetRequests
	}
}

// notes states the limits of the estimate for these volumes.
func (e *estimator) notes(volumes []catalog.Volume) []string {
	var unowned, unobserved, brief, unmeasured, older, unbilled []string
	for _, v := range volumes {
		if isUnbilled(v.Bucket) {
			unbilled = append(unbilled, v.Name)
		}
		u := e.used[v.ID.String()]
		if e.older[v.ID.String()] {
			older = append(older, v.Name)
		}
		switch {
		case u.storage == nil:
			unowned = append(unowned, v.Name)
			continue
		case u.seconds < minSeconds:
			unobserved = append(unobserved, v.Name)
		case u.seconds < settled.Seconds():
			brief = append(brief, v.Name)
		}
		if !e.measured[v.ID.String()] {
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
	note(brief, "Rates of %s were observed for less than a day, so they multiply any burst of writes, reads or snapshots, and may miss nightly jobs. Advice on rates needs an hour.")
	note(older, "The traffic of %s is partly inferred, because an older release serves it.")
	note(unowned, "The figures of %s may be incomplete, because no owner reported.")
	note(unbilled, "A directory or memory bucket holds %s. The estimate uses the prices of an object store.")
	return out
}

// siteNotes states the limits that concern no particular volume.
func (e *estimator) siteNotes() (out []string) {
	for _, url := range Buckets(e.State, e.Home) {
		if e.listed(url) == nil {
			out = append(out, "Bucket "+api.ReadableURLs(url)+" has not been listed yet, so its storage omits deleted volumes and delayed deletions.")
		}
	}
	if own := e.Config.Cost.Mirrors; own != nil {
		for _, name := range slices.Sorted(maps.Keys(*own)) {
			if e.State.Mirror(name) == nil {
				out = append(out, fmt.Sprintf("cost.mirrors has prices for %q, but there is no such mirror.", name))
			}
		}
	}
	return out
}
