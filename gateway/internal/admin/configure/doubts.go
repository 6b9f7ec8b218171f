package configure

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/sitesettings"
	"github.com/isergate/isergate/gateway/units"
)

// doubts lists what is valid, but probably a mistake.
func doubts(r *sitesettings.Resolved) []string {
	all := append(slices.Clone(r.Config.Warnings()), r.Config.MemoryWarning())
	for _, key := range slices.Sorted(maps.Keys(r.Applied)) {
		if r.Applied[key] == "" { // as from a shell variable that is not set
			all = append(all, key+": the value is empty, which selects the default in place of the nodes' files")
		}
		all = append(all, doubtDuration(key, r.Applied[key]))
	}
	c := r.Config.Cost
	all = append(all, doubtPrices("cost.", c.Currency, config.MirrorPrices{
		StoragePerGiB: c.StoragePerGiB, PutPerThousand: c.PutPerThousand, GetPerThousand: c.GetPerThousand, EgressPerGiB: c.EgressPerGiB,
	})...)
	for name, prices := range mirrorPrices(c) {
		all = append(all, doubtPrices("cost.mirrors."+name+".", c.Currency, prices)...)
	}
	if r.Config.Open {
		all = append(all, "open: every initiator could read and write every mapped volume")
	}
	return all
}

// doubtDuration questions seconds where days are usual. Zero is a choice, and the parser questions "6m".
func doubtDuration(key, text string) string {
	d, err := units.ParseDuration(text)
	short := err == nil && d > 0 && d < 10*time.Minute
	if !short || !config.IsLongDuration(key) || units.MonthsWarning(text) != "" {
		return ""
	}
	return fmt.Sprintf("%s: %s is very short for this key: for days, write %gd", key, units.SpellDuration(d), d.Seconds())
}

// doubtPrices questions prices that look a thousand times too high. Its limits fit only currencies
// that are worth about a US dollar.
func doubtPrices(prefix, currency string, p config.MirrorPrices) (all []string) {
	if !slices.Contains([]string{"USD", "EUR", "GBP", "CHF"}, currency) {
		return nil
	}
	check := func(key string, price *float64, most float64, mistakenUnit string) {
		if price != nil && *price > most {
			all = append(all, fmt.Sprintf("%s%s: %g %s looks like a price per %s: divide it by 1,000", prefix, key, *price, currency, mistakenUnit))
		}
	}
	check("storage_per_gib", p.StoragePerGiB, 1, "TB")
	check("egress_per_gib", p.EgressPerGiB, 1, "TB")
	check("put_per_thousand", p.PutPerThousand, 0.2, "million requests")
	check("get_per_thousand", p.GetPerThousand, 0.2, "million requests")
	return all
}

// unknownMirrors only warns, because prices may be set before their mirror is added.
func unknownMirrors(c config.Cost, site catalog.State) (all []string) {
	for name := range mirrorPrices(c) {
		if site.Mirror(name) == nil {
			all = append(all, fmt.Sprintf("cost.mirrors: there is no mirror %q, so its prices have no effect until you add one of that name", name))
		}
	}
	return all
}

func mirrorPrices(c config.Cost) map[string]config.MirrorPrices {
	if c.Mirrors == nil {
		return nil
	}
	return *c.Mirrors
}
