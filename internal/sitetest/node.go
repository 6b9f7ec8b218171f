// Package sitetest starts gateways for tests: in the test's process (Start), in a copy of the test
// binary (StartChild), or as a program (Launch).
//
// It does not import package gateway, so that the tests of that package can use it.
package sitetest

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/testtier"
)

// TmpfsAsDiskEnv keeps a gateway from reporting that its directories are in memory. It is set for every
// test that imports this package and for the programs that it starts, so that no result depends on TMPDIR.
const TmpfsAsDiskEnv = "ISERGATE_TEST_TMPFS_AS_DISK"

func init() { _ = os.Setenv(TmpfsAsDiskEnv, "1") } // it fails only for an invalid name

// Node is the part of gateway.Node that this package uses.
type Node interface {
	Again() <-chan struct{}
	Reload(ctx context.Context, load func() (config.Config, error)) (config.Config, error)
	Stop(ctx context.Context) error
}

// Config configures a small node on a free port. Its data directory, bucket and socket are side by
// side in a temporary directory.
func Config(t testing.TB) config.Config {
	t.Helper()
	dir := t.TempDir()
	c := config.Config{
		DataDir: filepath.Join(dir, "data"), Bucket: config.Bucket{URL: "file://" + dir + "/bucket"},
		Portals: []config.Portal{{Listen: "127.0.0.1:0"}}, API: config.API{Socket: filepath.Join(dir, "s")},
		Cache: config.Cache{Arena: 32 * units.MiB, MapMemory: 16 * units.MiB,
			ReadCache: 64 * units.MiB, ReadCacheMemory: 16 * units.MiB, ObjectAge: 50 * time.Millisecond},
	}
	FullJournal(&c)
	if faults := c.Complete(); faults != nil {
		t.Fatal(faults)
	}
	if testtier.Any() {
		return c
	}
	// Below the configurable minimum, because zeroing the journal is much of a short test's work.
	c.Cache.Journal, c.Cache.Segment, c.Cache.DirtyBudget = 32*units.MiB, 8*units.MiB, 16*units.MiB
	return c
}

// FullJournal gives a configuration the smallest journal that users can configure.
func FullJournal(c *config.Config) {
	c.Cache.Journal, c.Cache.Segment, c.Cache.DirtyBudget = 128*units.MiB, 32*units.MiB, 32*units.MiB
}

// Start runs a node in this process until the test ends. Pass gateway.Start and its options.
func Start[O any, N Node](t testing.TB, start func(context.Context, O) (N, error), options O) (N, error) {
	n, err := start(t.Context(), options)
	if err == nil {
		t.Cleanup(func() { _ = n.Stop(context.Background()) })
	}
	return n, err
}
