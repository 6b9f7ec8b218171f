package cost

import (
	"cmp"
	"fmt"
	"slices"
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

type adviser struct {
	config    *config.Config
	clustered bool
	prices    api.Prices
	volume    catalog.Volume
	usage
}

// advice returns the changes that are worth making to a volume that costs total.
func (a adviser) advice(total float64) []api.CostAdvice {
	if a.storage == nil {
		return []api.CostAdvice{}
	}
	all := slices.DeleteFunc([]api.CostAdvice{a.uploads(), a.snapshots(), a.garbage(), a.misses(), a.scrub()},
		func(x api.CostAdvice) bool { return x.Saving < max(minSaving, minShare*total) })
	slices.SortStableFunc(all, func(x, y api.CostAdvice) int { return cmp.Compare(y.Saving, x.Saving) })
	return all
}

func (a adviser) command(flags string) string {
	return fmt.Sprintf("isergate volume set %s %s", a.volume.Name, flags)
}

// putsSaved returns the price of the PUTs that an upload of partly filled objects at that age saves.
func (a adviser) putsSaved(age time.Duration) float64 {
	needed := max(float64(month)/float64(age), a.uploaded/float64(a.config.Cache.Object))
	return (a.puts - needed) / 1000 * a.prices.PutPerThousand
}

// uploads advises on small objects: those that each flush forces, or else those of a trickle.
func (a adviser) uploads() api.CostAdvice {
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
	}{{time.Minute, "60s"}, {10 * time.Minute, "10min"}} {
		if saving := a.putsSaved(longer.Duration * 9 / 10); longer.Duration >= 2*point && saving > 0 {
			return api.CostAdvice{
				Setting: "--recovery-point", Command: a.command("--recovery-point " + longer.text), Saving: saving,
				Text: fmt.Sprintf("A recovery point of %s uploads many small objects. With %s, the loss of the site loses writes up to that old.", point, longer.text),
			}
		}
	}
	return api.CostAdvice{}
}

func (a adviser) stored(bytes int64) float64 { return float64(bytes) / gib * a.prices.StoragePerGiB }

func (a adviser) snapshots() api.CostAdvice {
	return api.CostAdvice{
		Setting: "--keep", Command: "isergate snapshot list " + a.volume.Name, Saving: a.stored(a.storage.PinnedBytes),
		Text: fmt.Sprintf("Snapshots and clones hold %s. Keep fewer; the list shows what deleting each would free.", units.Size(a.storage.PinnedBytes).Human()),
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
		Setting: "cache.read_cache", Saving: min(a.missed, a.egress) / gib * a.prices.EgressPerGiB,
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
	read := min(float64(a.storage.StoredBytes)*float64(month)/float64(s.ReadPeriod), a.egress-a.missed)
	return api.CostAdvice{
		Setting: "scrub.read_period", Saving: read / gib * a.prices.EgressPerGiB,
		Text: fmt.Sprintf("The scrub downloads all data every %.3g days. A longer period, or scrub.no_reads, finds corruption later or only when the data is read.", s.ReadPeriod.Hours()/24),
	}
}
