package cost

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
)

// Advice must save this much, and this share of its volume's cost.
const (
	minSaving = 0.01
	minShare  = 0.05
)

// Advice that rests on rates needs an observation of this length, and of this many of a schedule's intervals.
const (
	minObserved  = time.Hour
	minIntervals = 2
)

// A scheduled snapshot, with its expiry and the collection after it, takes about this many PUTs.
const (
	minSnapshotPuts = 3
	maxSnapshotPuts = 20
)

// usage is a volume's recurring use of its own bucket in a month, by all nodes.
type usage struct {
	puts, lists, writes float64
	uploaded, missed    float64            // bytes
	scrubbing           float64            // the price of the scrub's downloads, also from mirrors
	storage             *api.VolumeStorage // nil if no owner reported
	snapshots           api.SnapshotCounts
	seconds             float64 // that the owner observed
	owner               string  // the node's name
	dataBytes           int64   // that a read cache would hold
}

type adviser struct {
	config    *config.Config
	clustered bool
	prices    api.Prices
	volume    catalog.Volume
	schedules []catalog.Schedule // of the volume
	usage
}

// advice returns the changes that are worth making to a volume that costs total.
func (a adviser) advice(total float64) []api.CostAdvice {
	if a.storage == nil {
		return []api.CostAdvice{}
	}
	all := []api.CostAdvice{a.history(), a.garbage()}
	if a.seconds >= minObserved.Seconds() {
		all = append(all, a.uploads(), a.schedule(), a.misses(), a.scrub())
	}
	all = slices.DeleteFunc(all, func(x api.CostAdvice) bool { return x.Saving < max(minSaving, minShare*total) })
	slices.SortStableFunc(all, func(x, y api.CostAdvice) int { return cmp.Compare(y.Saving, x.Saving) })
	return all
}

func (a adviser) command(flags string) string {
	return fmt.Sprintf("isergate volume set %s %s", a.volume.Name, flags)
}

// putsSaved returns the price of the PUTs that an upload of partly filled objects at that age saves.
func (a adviser) putsSaved(age time.Duration) float64 {
	needed := max(float64(month)/float64(age), a.uploaded/float64(a.config.Cache.Object), a.taken()) // a snapshot uploads dirty data
	return (a.puts - a.scheduledPuts() - needed) / 1000 * a.prices.PutPerThousand
}

// perMonth returns how many snapshots a schedule takes in a month, and at least one.
func perMonth(x catalog.Schedule) float64 {
	return float64(month) / float64(min(cmp.Or(x.Every, month), month))
}

// taken returns how many snapshots the volume's schedules take in a month.
func (a adviser) taken() (n float64) {
	for _, x := range a.schedules {
		n += perMonth(x)
	}
	return n
}

// scheduledPuts returns the PUTs that schedules cause: those that writes do not explain, within bounds.
func (a adviser) scheduledPuts() float64 {
	return min(a.puts, max(minSnapshotPuts*a.taken(), min(a.puts-a.writes, maxSnapshotPuts*a.taken())))
}

// schedule advises on the volume's most frequent schedule.
func (a adviser) schedule() api.CostAdvice {
	if len(a.schedules) == 0 {
		return api.CostAdvice{}
	}
	x := slices.MaxFunc(a.schedules, func(x, y catalog.Schedule) int { return cmp.Compare(perMonth(x), perMonth(y)) })
	if x.Every == 0 || a.seconds < minIntervals*x.Every.Seconds() { // 0 is monthly or yearly
		return api.CostAdvice{}
	}
	requests := a.scheduledPuts()
	if a.writes == 0 {
		requests += a.lists
	}
	return api.CostAdvice{
		Setting: "--every", Command: "isergate snapshot schedule list", Saving: requests * perMonth(x) / a.taken() / 1000 * a.prices.PutPerThousand,
		Text: fmt.Sprintf("Schedule %s takes a snapshot every %s, and each takes several requests. A longer interval leaves fewer points to return to.", x.Name, units.FormatDuration(x.Every)),
	}
}

// uploads advises on small objects: those that each flush forces, or else those of a trickle.
func (a adviser) uploads() api.CostAdvice {
	if a.writes == 0 {
		return api.CostAdvice{}
	}
	p := a.volume.Policy
	point := cmp.Or(p.RecoveryPoint, a.config.Cache.ObjectAge)
	if p.Flush == cache.Object {
		level := "local"
		if a.clustered {
			level = "quorum"
		}
		return api.CostAdvice{
			Setting: "--flush", Command: a.command(fmt.Sprintf("--ack %s --flush %[1]s", level)), Saving: a.putsSaved(point),
			Text: "Level object uploads an object for each flush. At a lower level, flushed writes do not survive the loss of the site until they are uploaded.",
		}
	}
	for _, longer := range []struct {
		time.Duration
		text string
	}{{time.Minute, "1m"}, {10 * time.Minute, "10m"}} {
		if saving := a.putsSaved(longer.Duration * 9 / 10); longer.Duration >= 2*point && saving > 0 {
			return api.CostAdvice{
				Setting: "--recovery-point", Command: a.command("--recovery-point " + longer.text), Saving: saving,
				Text: fmt.Sprintf("A recovery point of %s uploads many small objects. With %s, the loss of the site loses writes up to that old.", units.FormatDuration(point), longer.text),
			}
		}
	}
	return api.CostAdvice{}
}

func (a adviser) stored(bytes int64) float64 { return float64(bytes) / gib * a.prices.StoragePerGiB }

// history advises on the space of snapshots, with the remedy for each kind that the volume has.
func (a adviser) history() api.CostAdvice {
	var settings []string
	pinned := a.storage.PinnedBytes - a.storage.HistoryBytes
	text := fmt.Sprintf("Snapshots and clones hold %s.", units.Size(pinned).Human())
	remedy := func(n int, setting, kind, format string) {
		if n > 0 {
			settings = append(settings, setting)
			text += fmt.Sprintf(format, units.Count(n, kind+" snapshot"))
		}
	}
	remedy(a.snapshots.Scheduled, "--keep", "scheduled", " Lower counts keep fewer than the present %s.")
	remedy(a.snapshots.Manual, "snapshot delete", "manual", " No schedule expires its %s.")
	remedy(a.snapshots.Deleted, "volume flatten", "deleted", " Clones hold %s until they are flattened or purged; flattening copies the data that they use.")
	if settings == nil {
		return api.CostAdvice{}
	}
	return api.CostAdvice{
		Setting: strings.Join(settings, " or "), Command: "isergate snapshot list " + a.volume.Name, Saving: a.stored(pinned), Text: text,
	}
}

func (a adviser) garbage() api.CostAdvice {
	if !a.config.GC.Manual {
		return api.CostAdvice{}
	}
	bytes := a.storage.ReclaimableBytes - a.storage.RetainedBytes
	return api.CostAdvice{
		Setting: "gc.manual", Command: "isergate volume gc " + a.volume.Name, Saving: a.stored(bytes),
		Text: fmt.Sprintf("Automatic garbage collection is off, and %s is garbage.", units.Size(bytes).Human()),
	}
}

func (a adviser) misses() api.CostAdvice {
	x := api.CostAdvice{
		Setting: cacheSetting, Saving: a.missed / gib * a.prices.EgressPerGiB,
		Text: "Reads miss the cache and download from the bucket. A larger read cache, or pinning the volume, needs local disk space.",
	}
	if !a.volume.Pinned {
		x.Setting, x.Command = "--cache", a.command("--cache pinned")
	}
	return x
}

func (a adviser) scrub() api.CostAdvice {
	s := a.config.Scrub
	if s.Disabled || s.NoReads {
		return api.CostAdvice{}
	}
	return api.CostAdvice{
		Setting: "scrub.read_period", Saving: a.scrubbing,
		Text: fmt.Sprintf("The scrub downloads all data every %.3g days. A longer period, or scrub.no_reads, finds corruption later or only when the data is read.", s.ReadPeriod.Hours()/24),
	}
}
