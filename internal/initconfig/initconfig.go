// Package initconfig chooses the settings that "isergate init" gives a new site. The simulation's
// recommended site takes them from here too, so that it tests what operators get.
package initconfig

import (
	"strconv"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/sitesetup"
	"github.com/isergate/isergate/internal/storeterms"
)

// The scrub's read period where downloads have a price, and where they are free.
const billedReadPeriod, freeReadPeriod = "365d", "90d"

// PriceKeys are the keys of the section cost that hold a store's prices.
var PriceKeys = []string{"storage_per_gib", "put_per_thousand", "get_per_thousand", "egress_per_gib"}

// Pricing describes the prices that will apply to a new site.
type Pricing struct {
	storeterms.Prices
	Store *storeterms.Terms
	Given int // how many of the prices the operator has set
}

// NewSite adds the settings that all nodes of a new site share to d. given holds the operator's own
// values, including bucket.url. The caller lays them over d afterwards.
func NewSite(d, given *sitesetup.Document) Pricing {
	d.Set("metrics.no_volume_histograms", "true")
	d.Set("cluster.lease", config.RecommendedLease.String())
	pricing := setPrices(d, given)
	period := freeReadPeriod
	if pricing.EgressPerGiB > 0 {
		period = billedReadPeriod
	}
	d.Set("scrub.read_period", period)
	return pricing
}

func setPrices(d, given *sitesetup.Document) Pricing {
	store := storeterms.OfBucket(given.Get("bucket.url"))
	p := Pricing{Prices: store.Prices, Store: store}
	for i, price := range []*float64{&p.StoragePerGiB, &p.PutPerThousand, &p.GetPerThousand, &p.EgressPerGiB} {
		key := "cost." + PriceKeys[i]
		own, err := strconv.ParseFloat(given.Get(key), 64)
		if err == nil {
			*price = own
			p.Given++
		}
		if store.Sources == nil { // a provider's prices are the defaults, and follow the releases
			d.Set(key, strconv.FormatFloat(*price, 'f', -1, 64))
		}
	}
	return p
}
