package storeterms

import "github.com/isergate/isergate/internal/bucketsetup"

// The sources were read on 2026-12-31, some as older copies. A provider's GB counts as a GiB.
// They do not cover Hetzner's prices, Scaleway's allowance or most classes' minimum ages.

const (
	comparison2021 = "https://gist.github.com/peterwwillis/83a4636476f01852dc2b6703b78941e9"
	comparison2024 = "https://gist.github.com/Manouchehri/733e6235457e60de24fdbb15046fba7f"
)

var allLayouts = &layouts{best: bucketsetup.Locked}

var (
	// Amazon is Amazon S3.
	Amazon = &Terms{
		Name: "Amazon S3 Standard in us-east-1", domain: "amazonaws.com",
		layouts: allLayouts,
		Prices:  Prices{0.023, 0.005, 0.0004, 0.09}, Free: Allowance{EgressGiB: 100},
		classMinDays: map[string]int{"STANDARD_IA": 30, "ONEZONE_IA": 30, "GLACIER_IR": 90},
		Basis:        "third-party figures of 2023 and earlier, with the allowance of 2026-09",
		Sources: []string{
			"https://gist.github.com/casouri/56e1e634e50d1ae023f3bb8ea4d053de",
			"https://github.com/gaul/object-store-comparison",
			"https://raw.githubusercontent.com/api-evangelist/amazon-s3/refs/heads/main/plans/amazon-s3-plans-pricing.yml",
		},
	}
	// Google is Google Cloud Storage.
	Google = &Terms{
		Name: "Google Cloud Storage Standard in us-east1", domain: "googleapis.com",
		layouts:      &layouts{bucketsetup.Plain, "has versions and locks of its own kind, which the gateway cannot use"},
		keyAdvice:    "give the key's service account the role Storage Object User",
		Prices:       Prices{0.02, 0.005, 0.0004, 0.12},
		classMinDays: map[string]int{"NEARLINE": 30, "COLDLINE": 90, "ARCHIVE": 365},
		Basis:        "the provider's undated figures, read in 2026-12",
		Sources:      []string{"https://cloud.google.com/storage/pricing-examples"},
	}

	// Unknown is a public endpoint that the table lacks.
	Unknown = &Terms{Name: "an unknown store", Prices: Amazon.Prices, Basis: "assumed to equal those of Amazon S3"}
	// Directory is a bucket in a directory or in memory. Space on one's own disks is not free.
	Directory  = &Terms{Name: "a local bucket", Prices: Prices{StoragePerGiB: Amazon.StoragePerGiB}, Basis: "assumed"}
	selfHosted = &Terms{Name: "a self-hosted store", Prices: Directory.Prices, Basis: "assumed, because the endpoint is private"}
)

var providers = []*Terms{
	Amazon,
	Google,
	{
		Name: "Cloudflare R2 Standard", domain: "r2.cloudflarestorage.com",
		layouts:   &layouts{bucketsetup.Plain, "has neither versions nor Object Lock"},
		keyAdvice: "create an API token that may read and write the objects of this bucket",
		Prices:    Prices{0.015, 0.0045, 0.00036, 0}, Free: Allowance{StorageGiB: 10, Puts: 1e6, Gets: 10e6},
		Basis: "the provider's undated figures, with third-party allowances of 2026-06",
		Sources: []string{
			"https://raw.githubusercontent.com/cloudflare/cloudflare-docs/production/src/content/docs/r2/pricing.mdx",
			"https://raw.githubusercontent.com/cloudflare/cloudflare-docs/production/src/content/docs/r2/api/s3/api.mdx",
			"https://raw.githubusercontent.com/api-evangelist/cloudflare-r2/refs/heads/main/plans/cloudflare-r2-plans-pricing.yml",
		},
	},
	{
		Name: "Backblaze B2", domain: "backblazeb2.com",
		keyAdvice: "create an application key for this bucket, because the master key does not work with S3",
		layouts:   allLayouts,
		Prices:    Prices{0.00695, 0, 0, 0.01}, Free: Allowance{StorageGiB: 10}, FreeEgressRatio: 3,
		Basis:   "third-party figures of 2026-09",
		Sources: []string{"https://github.com/robhunter/agentdeals/pull/1431", "https://backblaze.com/apidocs/s3-get-object-lock-configuration"},
	},
	{
		Name: "Wasabi", domain: "wasabisys.com",
		layouts: allLayouts,
		Prices:  Prices{0.0078, 0, 0, 0}, FairEgressRatio: 1, minDays: 90, // 7.99 for 1,024 GB
		Basis: "a third-party price of 2026-07, with the provider's undated conditions",
		Sources: []string{
			"https://raw.githubusercontent.com/api-evangelist/wasabi/refs/heads/main/plans/wasabi-plans-pricing.yml",
			"https://docs.wasabi.com/v1/docs/how-does-wasabis-minimum-storage-duration-policy-work",
			"https://wasabi.com/pricing/pricing-faqs",
			"https://docs.wasabi.com/docs/set-properties",
		},
	},
	{
		Name: "Hetzner Object Storage", domain: "your-objectstorage.com",
		layouts: &layouts{bucketsetup.Plain, "reportedly has no conditional writes in a bucket with versions"},
		Prices:  Prices{0.0075, 0, 0, 0.0012}, Free: Allowance{EgressGiB: 1000}, // EUR 6.49 and 1 for a TB, at USD 1.16
		Basis:   "unconfirmed third-party prices of 2026-10 converted from euros, with the provider's allowance of 2024-10",
		Sources: []string{"https://docs.hetzner.com/storage/object-storage/overview"},
	},
	{
		Name: "OVHcloud Standard", domain: "cloud.ovh.net",
		layouts: allLayouts,
		Prices:  Prices{0.007, 0, 0, 0.011},
		Basis:   "unconfirmed third-party figures, undated for storage and of 2021-04 for egress",
		Sources: []string{
			"https://civnode.com/works/965079e4-e154-491b-867f-56031a3e5250", comparison2021,
			"https://docs.ovhcloud.com/en/guides/storage-and-backup/object-storage/s3-managing-object-lock",
		},
	},
	{
		Name: "Scaleway Standard", domain: "scw.cloud",
		layouts: allLayouts,
		Prices:  Prices{0.013, 0, 0, 0.011}, Free: Allowance{EgressGiB: 75},
		Basis:   "unconfirmed third-party figures of 2024-07, converted from euros",
		Sources: []string{comparison2024, "https://www.scaleway.com/en/docs/object-storage/how-to/use-object-lock"},
	},
	{
		Name: "DigitalOcean Spaces", domain: "digitaloceanspaces.com",
		layouts: &layouts{bucketsetup.Versioned, "does not list Object Lock among its features"},
		Prices:  Prices{0.02, 0, 0, 0.01}, Free: Allowance{EgressGiB: 1000},
		Basis:   "third-party figures of 2024-07, with the allowance of 2021-04",
		Sources: []string{comparison2024, comparison2021, "https://docs.digitalocean.com/products/spaces/reference/s3-compatibility/"},
	},
}
