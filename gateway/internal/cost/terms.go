package cost

import (
	"fmt"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/storeterms"
)

// sumBuckets totals each bucket's lines, once all have been added.
func (e *estimator) sumBuckets() {
	e.byBucket = map[string]quantities{}
	for key, q := range e.byJob {
		e.byBucket[key.bucket] = e.byBucket[key.bucket].plus(q)
	}
}

// billed returns a bucket's prices, with its free downloads spread over all downloads.
func (e *estimator) billed(bucket string) api.Prices {
	p, q := e.prices(bucket), e.byBucket[bucket]
	if egress := q.downloaded + q.listed; egress > 0 {
		p.EgressPerGiB *= max(0, 1-storeterms.OfBucket(bucket).FreeEgressRatio*q.stored/egress)
	}
	return p
}

// addStores describes the terms of each bucket, and notes those that need attention.
func (e *estimator) addStores(out *api.Cost) {
	for _, url := range Buckets(e.State, e.Home) {
		if url == "" || isUnbilled(url) {
			continue
		}
		t, p, q := storeterms.OfBucket(url), e.prices(url), e.byBucket[url]
		egress, name := q.downloaded+q.listed, api.ReadableURLs(url)
		free := quantities{
			stored: min(q.stored, t.Free.StorageGiB*gib), downloaded: min(egress, t.Free.EgressGiB*gib),
			puts: min(q.puts+q.lists, t.Free.Puts), gets: min(q.gets, t.Free.Gets),
		}
		s := api.StoreTerms{Bucket: url, Store: t.Name, Prices: p, AccountAllowance: free.at(e.billed(url)).Total}
		if p == builtIn(t, p.Currency) {
			s.Text, s.Sources = "It has the built-in prices for "+t.Name+" ("+t.Basis+").", t.Sources
			if p.Currency != "USD" {
				s.Text += " They are in USD, and were not converted."
			}
		} else if t.Sources == nil && p == builtIn(storeterms.Amazon, p.Currency) {
			s.Text = `The prices of Amazon S3 are assumed: if yours differ, set them with "isergate config set".`
		} else {
			s.Text = "It has the prices of the site's settings."
		}
		if t.FreeEgressRatio > 0 {
			s.Text += fmt.Sprintf(" Downloads of up to %g times the stored data count as free.", t.FreeEgressRatio)
		}
		if s.AccountAllowance >= 0.005 {
			s.Text += fmt.Sprintf(" The account's free allowance may save another %.2f %s.", s.AccountAllowance, p.Currency)
		}
		out.Stores = append(out.Stores, s)
		if t.FairEgressRatio > 0 && q.stored > 0 && egress > t.FairEgressRatio*q.stored {
			out.Notes = append(out.Notes, fmt.Sprintf("In 30 days, the downloads from bucket %s come to %.1f times its data. %s may suspend an account that regularly exceeds a ratio of %g.",
				name, egress/q.stored, t.Name, t.FairEgressRatio))
		}
	}
}

// builtIn returns the built-in prices of a store, labelled with a currency.
func builtIn(t *storeterms.Terms, currency string) api.Prices {
	return api.Prices{Currency: currency, StoragePerGiB: t.StoragePerGiB, PutPerThousand: t.PutPerThousand, GetPerThousand: t.GetPerThousand, EgressPerGiB: t.EgressPerGiB}
}
