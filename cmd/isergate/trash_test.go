package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
)

func TestTrashCommands(t *testing.T) {
	s := startShell(t)
	s.ok("volume create db --size 1MiB")
	s.ok("volume clone db test", "cloned from db")
	s.ok("volume clone db test", "already cloned", "lacks later writes")
	s.exits(exitUsage, "volume clone db@ other", "invalid snapshot")
	s.ok("snapshot create db s --retain")
	s.ok("snapshot label db@s a=b", "a=b", "yes")
	s.ok("snapshot list db", "db@s (retained)")
	s.failsWith(exitFailed, api.ReasonSnapshotRetained, "volume delete db --purge")
	s.exits(exitUsage, "volume delete db --purge-after 0", "--purge")
	s.exits(exitUsage, "volume delete db --purge-after 7d --purge", "cannot be combined")
	s.ok("volume delete db --purge-after 7d", "1 retained snapshot", "isergate volume undelete db.deleted-")
	if out := s.ok("volume list", "test"); strings.Contains(out, "db") {
		t.Errorf("a deleted volume is listed:\n%s", out)
	}
	s.exits(exitFailed, "volume show db", "volume list --deleted")
	s.exits(exitFailed, "snapshot label db@s --retain=false", "volume list --deleted")
	s.ok("volume list --deleted", "db.deleted-")
	s.exits(exitFailed, "volume undelete none", "volume restore")
	s.ok("volume undelete db --as back", "Volume back")
}

func TestTrashIsOneLine(t *testing.T) {
	s := startShell(t)
	s.ok("volume create db --size 1MiB")
	for _, name := range []string{"a", "b"} {
		s.ok("snapshot create db " + name)
		s.ok("volume clone db@" + name + " " + name)
		s.ok("snapshot delete db@" + name)
		s.ok("volume delete " + name + " --purge-after 7d")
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
		if out := s.ok(command); strings.Contains(out, ".deleted-") || !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("%s: want %s and no entry's name:\n%s", command, want, out)
		}
	}
}

func TestDrillCountsTheTrash(t *testing.T) {
	var out strings.Builder
	printDrill(&out, gateway.DrillResult{Volumes: []gateway.DrilledVolume{
		{Name: "db"}, {Name: "db.a.deleted-1", Trashed: true}, {Name: "db.b.deleted-2", Trashed: true, Error: "damaged"},
	}})
	if text := out.String(); strings.Contains(text, ".deleted-") || !strings.Contains(text, "1 volume,") || !strings.Contains(text, "2 entries, 1 restorable") {
		t.Error(text)
	}
}
