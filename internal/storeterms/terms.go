// Package storeterms knows what object stores charge, and which layouts they allow. No S3 request
// reveals that, so a table gives the terms by endpoint. docs/operate/object-stores.md has the same
// table, and a test compares the two.
package storeterms

import (
	"cmp"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"time"
)

// Terms are the published conditions of one store.
type Terms struct {
	Name string
	Prices
	Free Allowance

	// FreeEgressRatio is how many times its stored bytes a bucket may download in a month without charge.
	FreeEgressRatio float64
	// FairEgressRatio is the same ratio above which the provider may suspend the account. 0 is no limit.
	FairEgressRatio float64

	// Basis says how reliable the figures are, and of when. Sources has the addresses.
	Basis   string
	Sources []string

	domain       string         // of its endpoints
	layouts      *layouts       // nil if unknown
	keyAdvice    string         // what replaces an IAM policy, if the store has none
	minDays      int            // billed for each object
	classMinDays map[string]int // by storage class; nil for the classes of Amazon S3
}

// Prices are in US dollars, for the standard storage class and downloads to the internet.
type Prices struct {
	StoragePerGiB, PutPerThousand, GetPerThousand, EgressPerGiB float64
}

// Allowance is what is free in each month. All buckets of an account share it.
type Allowance struct {
	StorageGiB, Puts, Gets, EgressGiB float64
}

// MinAge returns for how long an object of a storage class is billed at least.
func (t *Terms) MinAge(class string) time.Duration {
	byClass := t.classMinDays
	if byClass == nil {
		byClass = Amazon.classMinDays
	}
	return time.Duration(max(t.minDays, byClass[class])) * 24 * time.Hour
}

// OfBucket returns the terms of the bucket at a URL. Like the S3 client, it takes a missing endpoint from
// the environment. It does not validate the URL.
func OfBucket(bucket string) *Terms {
	u, err := url.Parse(bucket)
	if err != nil || u.Scheme != "s3" {
		return Directory
	}
	query := u.Query()
	return OfEndpoint(cmp.Or(query.Get("endpoint"), os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL")), query.Get("dialect") == "gcs")
}

// OfEndpoint recognizes a store by its endpoint, or by its use of Google's dialect. It resolves no name.
func OfEndpoint(endpoint string, gcs bool) *Terms {
	u, err := url.Parse(endpoint)
	switch {
	case gcs:
		return Google
	case endpoint == "":
		return Amazon
	case err != nil || u.Hostname() == "":
		return Unknown
	}
	host := strings.ToLower(strings.TrimSuffix(u.Hostname(), "."))
	for _, t := range providers {
		if strings.HasSuffix(host, "."+t.domain) {
			return t
		}
	}
	if isPrivate(host) {
		return selfHosted
	}
	return Unknown
}

func isPrivate(host string) bool {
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
