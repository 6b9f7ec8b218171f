package storeterms

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/bucketsetup"
)

func TestOfBucket(t *testing.T) {
	t.Setenv("AWS_ENDPOINT_URL_S3", "")
	t.Setenv("AWS_ENDPOINT_URL", "https://s3.fr-par.scw.cloud")
	const at = "s3://bucket?endpoint=https://"
	for _, c := range []struct {
		url, class, name string
		days             float64
	}{
		{"s3://bucket", "", "Scaleway", 0},
		{at + "s3.eu-west-1.amazonaws.com", "GLACIER_IR", "Amazon", 90},
		{at + "proxy&dialect=gcs", "ARCHIVE", "Google", 365},
		{at + "account.R2.cloudflarestorage.com.", "STANDARD_IA", "R2", 30},
		{"s3://bucket?endpoint=https%3A%2F%2Fs3.wasabisys.com%3A443", "", "Wasabi", 90},
		{at + "s3.wasabisys.com.example.net", "", "unknown", 0},
		{at + "fsn1.your-objectstorage.com", "", "Hetzner", 0},
		{at + "s3.rbx.io.cloud.ovh.net", "", "OVH", 0},
		{at + "ams3.digitaloceanspaces.com", "", "DigitalOcean", 0},
		{at + "[fd00::1]:9000", "", "self-hosted", 0},
		{"file:///srv/bucket", "", "local", 0},
	} {
		if got := OfBucket(c.url); !strings.Contains(got.Name, c.name) || got.MinAge(c.class).Hours() != 24*c.days {
			t.Errorf("%s: %s, billed for %v", c.url, got.Name, got.MinAge(c.class))
		}
	}
}

func TestManualHasTheTable(t *testing.T) {
	manual, err := os.ReadFile("../../docs/operate/object-stores.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range providers {
		prices := fmt.Sprintf("| %g, %g, %g, %g |", p.StoragePerGiB, p.PutPerThousand, p.GetPerThousand, p.EgressPerGiB)
		_, row, _ := strings.Cut(string(manual), "\n| "+p.Name+" |")
		row, _, _ = strings.Cut(row, "\n")
		if !strings.Contains(row, p.domain+"` |") || !strings.Contains(row, prices) {
			t.Errorf("the manual's row for %s lacks %s or %q", p.Name, p.domain, prices)
		}
		layouts := "| `" + bucketsetup.Layouts[p.layouts.best] + "` |"
		if !strings.Contains(row, layouts) {
			t.Errorf("the manual's row for %s lacks the best layout, %q", p.Name, layouts)
		}
		if p.Basis == "" || len(p.Sources) == 0 {
			t.Errorf("%s has no basis or no sources, for which the manual refers to this table", p.Name)
		}
	}
}
