package initcmd

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/initconfig"
	"github.com/isergate/isergate/internal/sitesetup"
)

// A setting that init chooses outside package initconfig would be missing from the simulation.
func TestInitChoosesSiteSettingsInOnePlace(t *testing.T) {
	const bucket = "s3://bucket?endpoint=https://minio:9000"
	s := newSetup(new(cli.Env), pflag.NewFlagSet("init", pflag.ContinueOnError))
	if err := s.flags.Parse([]string{"--bucket", bucket}); err != nil {
		t.Fatal(err)
	}
	text, _, err := s.document() // it contacts no store
	if err != nil {
		t.Fatal(err)
	}
	written, err := sitesetup.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	var shared, given sitesetup.Document
	given.Set("bucket.url", bucket)
	initconfig.NewSite(&shared, &given)

	// The simulation has its own paths, listeners and sizes.
	ofMachine := []string{"data_dir", "bucket.url", "portals", "api", "dashboard", "cluster.listen", "metrics.listen",
		"encryption.key_file", "cache.journal", "cache.read_cache"}
	for _, key := range config.Keys() {
		section, _, _ := strings.Cut(key, ".")
		if slices.Contains(ofMachine, key) || slices.Contains(ofMachine, section) {
			continue
		}
		if got, want := written.Get(key), shared.Get(key); got != want {
			t.Errorf("init writes %s as %q, but package initconfig as %q", key, got, want)
		}
	}
}
