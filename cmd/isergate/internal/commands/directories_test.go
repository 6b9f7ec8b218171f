package commands

import (
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/sitetest"
)

func TestCommandsRefuseAnUnmountedDataDisk(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "off") // or serve would limit this process
	t.Chdir(t.TempDir())
	dir, _ := os.Getwd() // the commands below fail without it
	err := errors.Join(os.Mkdir("mnt", 0o700), os.WriteFile("c.yaml.mounts", []byte(dir+"/mnt\n"), 0o600),
		os.WriteFile("c.yaml", []byte("{data_dir: mnt/data, portals: ['127.0.0.1:0'], api: {socket: /absent/s}}"), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	s := clitest.Shell{T: t, API: "unix:/absent/s"}
	for _, command := range []string{"doctor", "cluster leave", "cluster recover", "serve"} { // clitest.ExitUsage would end systemd's restarts
		s.Exits(clitest.ExitFailed, command+" --config c.yaml", "/mnt, which is not mounted")
		if written, err := os.ReadDir("mnt"); err != nil || len(written) > 0 {
			t.Fatalf("%s left %v below the mount point: %v", command, written, err)
		}
	}
}

func TestJournalInMemoryIsReported(t *testing.T) {
	var stat unix.Statfs_t
	if unix.Statfs("/dev/shm", &stat) != nil || stat.Type != unix.TMPFS_MAGIC || stat.Bavail*uint64(stat.Bsize) < 1<<30 {
		t.Skip("/dev/shm is not a tmpfs with 1 GiB free")
	}
	t.Setenv(sitetest.TmpfsAsDiskEnv, "")
	dir, err := os.MkdirTemp("/dev/shm", "isergate-journal-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	c := sitetest.Config(t)
	c.Cache.JournalDir = dir
	if _, err := sitetest.Start(t, gateway.Start, gateway.Options{Config: c, Logger: slog.New(slog.DiscardHandler)}); err != nil {
		t.Fatal(err)
	}
	s := clitest.Shell{T: t, API: "unix:" + c.API.Socket}
	s.OK("volume create v --size 1MiB")
	if out := s.OK("volume show v", "tmpfs"); strings.Contains(out, "power loss") {
		t.Error(out)
	}
	s.OK("problem list", "tmpfs")
	s.OK("doctor", "is in memory (tmpfs)")
	s.OK("status --check") // a trial in /tmp stays healthy
	s.OK("problem dismiss node_impaired:directory_in_memory")
	s.OK("problem dismiss node_impaired:directory_in_memory --undo")
	s.OK("problem list", "directory_in_memory")
}

func TestCacheLargerThanItsDiskIsANotice(t *testing.T) {
	c := sitetest.Config(t)
	free, err := vfs.OS().Free(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	c.Cache.ReadCache = 2 * units.Size(free)
	if _, err := sitetest.Start(t, gateway.Start, gateway.Options{Config: c, Logger: slog.New(slog.DiscardHandler)}); err != nil {
		t.Fatal(err)
	}
	s := clitest.Shell{T: t, API: "unix:" + c.API.Socket}
	s.OK("problem list --details", "node_impaired:cache_exceeds_disk", "needed", "cache.read_cache")
	s.OK("status --check")
	s.OK("problem dismiss node_impaired:cache_exceeds_disk")
}
