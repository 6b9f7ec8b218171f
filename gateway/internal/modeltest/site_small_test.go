package modeltest

import (
	"fmt"

	jobs "github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/internal/refsite"
	"github.com/isergate/isergate/internal/storeterms"
)

// smallSiteBytes is the size of all disks of the manual's small site.
const smallSiteBytes = 2 * tib

// smallBill is the usage of the small site at one store.
type smallBill struct {
	prices               refsite.Prices
	bucket, mirror, lock rates
}

// smallSite scales the reference site's bill to smallSiteBytes.
func (m measurements) smallSite(s *setup, reads siteReads, store *storeterms.Terms) smallBill {
	_, size, _ := siteTotals()
	share := smallSiteBytes / size
	b := smallBill{prices: refsite.Prices(store.Prices)}
	rows, _ := m.bill(s, reads)
	for _, row := range rows {
		switch row.name {
		case "Storage, mirror", "Mirror":
			b.mirror = b.mirror.plus(share, row.rates)
		case "Storage, noncurrent versions", "Lock extension":
			b.lock = b.lock.plus(share, row.rates)
		default:
			b.bucket = b.bucket.plus(share, row.rates)
		}
	}

	// The clones' template and the requests of idle nodes do not shrink with the data.
	rest, idle := 1-share, m[idleNode.String()]
	template := rates{stored: float64(refsite.Clone.Size)}
	b.bucket = b.bucket.plus(rest, template)
	b.mirror = b.mirror.plus(rest, template).plus(rest*refsite.Nodes, idle.daily(&idle.Site))
	for job, used := range idle.Jobs {
		if job == jobs.Mirror {
			b.mirror = b.mirror.plus(rest*refsite.Nodes, idle.daily(used))
		} else {
			b.bucket = b.bucket.plus(rest*refsite.Nodes, idle.daily(used))
		}
	}
	return b
}

func (b smallBill) price(r rates) string {
	charges := r.charges(b.prices)
	return dollars(charges[:]...)
}

func (b smallBill) mirrored() rates { return b.bucket.plus(1, b.mirror) }

func smallTable(amazon, r2 smallBill) string {
	rows := [][]string{{"A month, rounded", "Amazon S3", "Cloudflare R2, which has no egress fees"}}
	for i, name := range []string{"Storage", "Requests", "Downloads"} {
		rows = append(rows, []string{name, dollars(amazon.bucket.charges(amazon.prices)[i]), dollars(r2.bucket.charges(r2.prices)[i])})
	}
	rows = append(rows,
		[]string{"**One bucket**", "**" + amazon.price(amazon.bucket) + "**", "**" + r2.price(r2.bucket) + "**"},
		[]string{"With a mirror at the same prices", amazon.price(amazon.mirrored()), r2.price(r2.mirrored())},
		[]string{"With Object Lock too", amazon.price(amazon.mirrored().plus(1, amazon.lock)), "Not priced"})
	_, size, daily := siteTotals()
	daily *= smallSiteBytes / size
	return table(rows...) + fmt.Sprintf("The hosts write %.0f GiB a day, which is %s. With a mirror at Amazon, the site uploads %s and downloads %s on average.\n"+
		"Free downloads let it collect and check more, which takes %s and %s. Allow twice these rates, so that uploads catch up after an outage.\n\n",
		daily/gib, mbits(daily), mbits(amazon.mirrored().up), mbits(amazon.mirrored().down), mbits(r2.mirrored().up), mbits(r2.mirrored().down))
}

func smallHeadline(amazon, r2 smallBill) string {
	return fmt.Sprintf("A [small site](docs/operate/cost.md#a-small-site) has three servers with a 1 TB SSD each, and %s of disks with snapshots and history.\n"+
		"Extrapolated from simulations, its bucket costs %s a month at Amazon S3, or %s at Cloudflare R2, which has no egress fees.\n"+
		"A mirror raises that to %s or %s. Busier hosts, or full scans inside guests, can cost far more.\n",
		sizeText(smallSiteBytes), amazon.price(amazon.bucket), r2.price(r2.bucket), amazon.price(amazon.mirrored()), r2.price(r2.mirrored()))
}
