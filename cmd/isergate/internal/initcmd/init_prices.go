package initcmd

import (
	"cmp"
	"fmt"

	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/initconfig"
	"github.com/isergate/isergate/internal/sitesetup"
)

// chooseSiteSettings adds the shared settings to the configuration of a site's first node, and
// describes its prices.
func (s *setup) chooseSiteSettings(d *sitesetup.Document) {
	if s.origin != "" {
		s.priced = "The prices and all other shared settings are those of " + s.origin + "."
		return
	}
	given := new(sitesetup.Document)
	_ = s.apply(given) // the caller reports what is invalid
	p := initconfig.NewSite(d, given)
	prices := api.Prices{StoragePerGiB: p.StoragePerGiB, PutPerThousand: p.PutPerThousand, GetPerThousand: p.GetPerThousand, EgressPerGiB: p.EgressPerGiB}
	basis, allGiven := "the built-in ones for "+p.Store.Name+" ("+p.Store.Basis+")", p.Given == len(initconfig.PriceKeys)
	if allGiven {
		basis = "those of --set"
	} else if p.Given > 0 {
		basis = "those of --set, and otherwise " + basis
	}
	currency := cmp.Or(given.Get("cost.currency"), "USD")
	s.priced = fmt.Sprintf("The prices are %s: %s %s.\n", basis, currency, view.DescribePrices(prices))
	if currency != "USD" && !allGiven {
		s.priced += "Those that you did not set are in USD, and were not converted. "
	}
	s.priced += `Check them against your bill, and correct them with "isergate config set". ` + describeReadPeriod(given, prices)
}

// describeReadPeriod describes the scrub's period that will apply.
func describeReadPeriod(given *sitesetup.Document, prices api.Prices) string {
	words := "every 90 days, because downloads are free"
	if prices.EgressPerGiB > 0 {
		words = "once a year, because downloads have a price"
	}
	text, _ := given.Text()
	own, _, _ := config.Parse(text)
	_ = own.Complete()
	if own.Scrub.Disabled || own.Scrub.NoReads {
		return "The scrub reads no data."
	} else if given.Get("scrub.read_period") != "" {
		words = "every " + units.SpellDuration(own.Scrub.ReadPeriod)
		if own.Scrub.ReadPeriod < own.Scrub.Interval {
			words = "in every pass, because its period is only " + units.SpellDuration(own.Scrub.ReadPeriod)
		}
	}
	return "The scrub reads all data " + words + " (scrub.read_period)."
}
