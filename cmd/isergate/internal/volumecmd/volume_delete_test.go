package volumecmd

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

// What the deletion of a fenced volume loses is named.
func TestDeletionTellsLoss(t *testing.T) {
	for _, c := range []struct {
		v     api.Volume
		purge bool
		text  string
	}{
		{api.Volume{State: "available"}, false, "Volume v deleted; the bucket keeps it."},
		{api.Volume{State: "available", DirtyBytes: 4096}, false, "Volume v deleted; the bucket keeps it."}, // they were brought there first
		{api.Volume{BucketDownSince: new(time.Now())}, false, "Volume v deleted. Its bucket was unreachable; if that is lost, only what a mirror or copy has remains."},
		{api.Volume{State: "fenced"}, false, "Volume v deleted; the bucket keeps it."},
		{api.Volume{State: "fenced", DirtyBytes: 4096}, false, "Volume v deleted here; the bucket keeps the newer owner's data. 4 KiB that only this node's journal held are lost."},
		{api.Volume{State: "fenced", DirtyBytes: 4096}, true, "Volume v deleted and its objects purged."},
	} {
		if text := deleted("v", c.v, api.DeleteVolume{Purge: c.purge}); text != c.text {
			t.Errorf("%q, want %q", text, c.text)
		}
	}
}

func TestDeletionClaimsOnlyACertainPurge(t *testing.T) {
	first := api.Volume{State: "importing", UnfinishedImport: &api.UnfinishedImport{}}
	for _, c := range []struct {
		v    api.Volume
		lost bool
		text string
	}{
		{first, false, "its objects purged"},
		{first, true, "may remain"},
		{api.Volume{State: "importing"}, true, "may remain"},
		{api.Volume{State: "deleting"}, true, "may remain"},
		{api.Volume{State: "deleting"}, false, "If its earlier deletion was a purge"},
		{api.Volume{State: "importing", Import: &api.VolumeImport{Snapshot: "import-1", Unfinished: true}}, false, "the bucket keeps it"},
	} {
		if text := deleted("v", c.v, api.DeleteVolume{Lost: c.lost}); !strings.Contains(text, c.text) {
			t.Errorf("%+v: %q lacks %q", c, text, c.text)
		}
	}
}

func TestTrashCommands(t *testing.T) {
	s := clitest.StartShell(t)
	s.OK("volume create db --size 1MiB")
	s.OK("volume clone db test", "cloned from db")
	s.OK("volume clone db test", "already cloned", "lacks later writes")
	s.Exits(clitest.ExitUsage, "volume clone db@ other", "invalid snapshot")
	s.OK("snapshot create db s --retain")
	s.OK("snapshot label db@s a=b", "a=b", "yes")
	s.OK("snapshot list db", "db@s (retained)")
	s.FailsWith(clitest.ExitFailed, api.ReasonSnapshotRetained, "volume delete db --purge")
	s.Exits(clitest.ExitUsage, "volume delete db --purge-after 0", "--purge")
	s.Exits(clitest.ExitUsage, "volume delete db --purge-after 7d --purge", "cannot be combined")
	s.OK("volume delete db --purge-after 7d", "1 retained snapshot", "isergate volume undelete db.deleted-")
	if out := s.OK("volume list", "test"); strings.Contains(out, "db") {
		t.Errorf("a deleted volume is listed:\n%s", out)
	}
	s.Exits(clitest.ExitFailed, "volume show db", "volume list --deleted")
	s.Exits(clitest.ExitFailed, "snapshot label db@s --retain=false", "volume list --deleted")
	s.OK("volume list --deleted", "db.deleted-")
	s.Exits(clitest.ExitFailed, "volume undelete none", "volume restore")
	s.OK("volume undelete db --as back", "Volume back")
}

func TestTrashIsOneLine(t *testing.T) {
	s := clitest.StartShell(t)
	s.OK("volume create db --size 1MiB")
	for _, name := range []string{"a", "b"} {
		s.OK("snapshot create db " + name)
		s.OK("volume clone db@" + name + " " + name)
		s.OK("snapshot delete db@" + name)
		s.OK("volume delete " + name + " --purge-after 7d")
	}
	for command, want := range map[string]string{
		"status":          `Volumes +1 \(1 available\)\nTrash +2 entries, next purge`,
		"volume list":     `\ndb .*\nTrash: 2 entries, next purge`,
		"volume show db":  `Clones +0 \(and 2 entries in the trash\)`,
		"snapshot list":   `TO\nThe trash keeps 2 deleted snapshots`,
		"cost":            `\ndb .*\n\(trash: 2 entries\)`,
		"cluster status":  ` 1 +0 B +0\n`,
		"job list scrub":  `volume db \(and 2 entries in the trash\)`,
		"volume coverage": `\ndb .*\n$`,
		"recovery check":  `\ndb .*\n$`,
		"config export " + t.TempDir() + "/export": `1 volume \(and 2 entries in the trash\)`,
	} {
		if out := s.OK(command); strings.Contains(out, ".deleted-") || !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("%s: want %s and no entry's name:\n%s", command, want, out)
		}
	}
}

func TestProtectedVolumeIsKept(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	id := clitest.Decoded[api.Volume](t, s.OK("volume create v --size 1MiB -o json --target "+clitest.Target)).UUID
	s.OK("snapshot create v s --wait")
	s.OK("volume set v --protect", "Protection of volume v is on")
	s.OK("volume set v --ack object", "object store")
	session := s.Login()
	s.FailsWith(clitest.ExitFailed, api.ReasonVolumeProtected, "lun unmap "+clitest.Target+" v")
	_ = session.Close()
	for len(clitest.Decoded[[]api.Session](t, s.OK("session ls -o json"))) > 0 {
		time.Sleep(10 * time.Millisecond)
	}
	s.OK("lun unmap " + clitest.Target + " v")
	if err := os.Symlink(s.Bucket, s.Bucket+"-alias"); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{
		"volume delete v", "volume delete v --purge --lost", "volume delete v --purge-after 1d", "volume rollback v@s", "snapshot rollback v s",
		"bucket purge --force " + id, "bucket purge --force file://" + s.Bucket + "-alias " + id,
	} {
		s.FailsWith(clitest.ExitFailed, api.ReasonVolumeProtected, line)
	}
	s.OK("volume verify v")
	s.OK("volume set v --protect=false", "is off")
	s.OK("volume delete v --purge")
}
