package main

import (
	"cmp"
	"fmt"
	"net/netip"
	"net/url"
	"os"
	"strconv"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/sitesetup"
	"github.com/isergate/isergate/objectstore"
)

// The scrub's read period where downloads have a price, and its default.
const billedReadPeriod, freeReadPeriod = "365d", "90d"

var priceKeys = []string{"storage_per_gib", "put_per_thousand", "get_per_thousand", "egress_per_gib"}

// storeKind is a kind of store, with its prices in US dollars.
type storeKind struct {
	domain                    string // of its endpoints
	basis                     string // where the prices come from
	storage, put, get, egress float64
}

var (
	amazonS3     = storeKind{"amazonaws.com", "the list prices of Amazon S3 Standard in us-east-1, with egress to the internet", 0.023, 0.005, 0.0004, 0.09}
	unknownStore = storeKind{"", "the list prices of Amazon S3, because this store is unknown", amazonS3.storage, amazonS3.put, amazonS3.get, amazonS3.egress}
	// Space on one's own disks is not free, so these two keep the default price of storage.
	ownStore       = storeKind{basis: "those of a self-hosted store, because the endpoint is private", storage: amazonS3.storage}
	directoryStore = storeKind{basis: "those of a local bucket", storage: amazonS3.storage}

	providers = []storeKind{
		amazonS3,
		{"googleapis.com", "the list prices of Google Cloud Storage Standard in a US region, with egress to the internet", 0.02, 0.005, 0.0004, 0.12},
		{"r2.cloudflarestorage.com", "the list prices of Cloudflare R2 Standard", 0.015, 0.0045, 0.00036, 0},
		{"backblazeb2.com", "the list prices of Backblaze B2, without its free allowances", 0.006, 0, 0.0004, 0.01},
		{"wasabisys.com", "the list prices of Wasabi", 0.007, 0, 0, 0},
	}
)

// kindOfStore recognizes a store by its endpoint. It resolves no name.
func kindOfStore(bucket string) storeKind {
	location, _ := objectstore.ParseURL(bucket) // the configuration's check reports an invalid one
	if location.Scheme != "s3" {
		return directoryStore
	}
	endpoint := cmp.Or(location.Endpoint, os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"))
	if endpoint == "" {
		return amazonS3
	}
	u, err := url.Parse(endpoint)
	if err != nil {
		return unknownStore
	}
	host := strings.ToLower(strings.TrimSuffix(u.Hostname(), "."))
	for _, p := range providers {
		if strings.HasSuffix(host, "."+p.domain) {
			return p
		}
	}
	if isPrivateHost(host) {
		return ownStore
	}
	return unknownStore
}

func isPrivateHost(host string) bool {
	if a, err := netip.ParseAddr(host); err == nil {
		return a.IsPrivate() || a.IsLoopback() || a.IsLinkLocalUnicast()
	}
	for _, suffix := range []string{".local", ".localhost", ".internal", ".lan", ".home.arpa", ".svc"} {
		if strings.HasSuffix(host, suffix) {
			return true
		}
	}
	return !strings.Contains(host, ".")
}

// choosePrices adds the sections cost and scrub to the configuration of a site's first node.
func (s *setup) choosePrices(d *sitesetup.Document) {
	if s.origin != "" {
		s.priced = "The prices and all other shared settings are those of " + s.origin + "."
		return
	}
	kind := kindOfStore(s.value("bucket"))
	period, reason := freeReadPeriod, "every 90 days, because downloads are free"
	if kind.egress > 0 {
		period, reason = billedReadPeriod, "once a year, because downloads have a price"
	}
	for i, price := range []float64{kind.storage, kind.put, kind.get, kind.egress} {
		d.Set("cost."+priceKeys[i], strconv.FormatFloat(price, 'f', -1, 64))
	}
	d.Set("scrub.read_period", period)
	s.priced = fmt.Sprintf("The prices are %s: USD %s.\nCheck them against your bill, and correct the section \"cost\". The scrub reads all data %s (scrub.read_period).",
		kind.basis, describePrices(api.Prices{StoragePerGiB: kind.storage, PutPerThousand: kind.put, GetPerThousand: kind.get, EgressPerGiB: kind.egress}), reason)
}
