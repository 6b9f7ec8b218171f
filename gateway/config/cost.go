package config

import (
	"cmp"
	"regexp"
)

// Cost holds the prices of the object store, for estimates. A nil price is the default, which is
// the list price of S3 Standard in us-east-1; 0 is free.
type Cost struct {
	Currency       string   `yaml:"currency"`
	StoragePerGiB  *float64 `yaml:"storage_per_gib"`  // for a month
	PutPerThousand *float64 `yaml:"put_per_thousand"` // PUT and LIST
	GetPerThousand *float64 `yaml:"get_per_thousand"` // GET and HEAD
	EgressPerGiB   *float64 `yaml:"egress_per_gib"`
}

const maxPrice = 1e9

var currencyCode = regexp.MustCompile(`^[A-Z]{3}$`)

func (c *Cost) complete(fault faultFunc) {
	price := func(p **float64, key string, usual float64) {
		if *p = cmp.Or(*p, &usual); !(**p >= 0 && **p <= maxPrice) { // also refuses NaN
			fault(key, "invalid price %g: use 0 to %.0f", **p, float64(maxPrice))
		}
	}
	price(&c.StoragePerGiB, "cost.storage_per_gib", 0.023)
	price(&c.PutPerThousand, "cost.put_per_thousand", 0.005)
	price(&c.GetPerThousand, "cost.get_per_thousand", 0.0004)
	price(&c.EgressPerGiB, "cost.egress_per_gib", 0.09)
	if c.Currency = cmp.Or(c.Currency, "USD"); !currencyCode.MatchString(c.Currency) {
		fault("cost.currency", "invalid currency %.20q: use a code of three capital letters, such as EUR", c.Currency)
	}
}
