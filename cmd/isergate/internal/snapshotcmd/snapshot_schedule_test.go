package snapshotcmd

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
)

func TestScheduleFlags(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	s.OK("volume create db --size 1MiB")
	const create = "snapshot schedule create db "
	for flags, want := range map[string]string{
		"--every 90min --offset 5min --keep 3":                   "every 1h30m, keep 3,",
		"--keep-hourly 24 --keep-daily 7 --keep-yearly 1":        "every 1h from 00:00 UTC, keep 24 hourly, 7 daily, 1 yearly,",
		"--keep-weekly 4 --keep-monthly 6 --at 2:30":             "every 7d from 02:30 UTC",
		"--keep-monthly 6 --time-zone Asia/Kolkata":              "every month from 00:00 Asia/Kolkata",
		"--at 23:59 --keep 5":                                    "every 1d from 23:59 UTC, keep 5,",
		"--every 15min --keep 8 --keep-daily 7 --time-zone Zulu": "keep 8 latest, 7 daily, and delete 0 snapshots",
	} {
		s.OK(create+"x --dry-run "+flags, want)
	}
	for flags, want := range map[string]string{
		"--keep 3":                                    "every",
		"--every 1h":                                  "keep",
		"--every 0s --keep 1":                         "invalid interval",
		"--keep-daily 0 --at 01:00":                   "cannot keep 0",
		"--keep-daily 7 --keep-weekly -1":             "cannot keep -1",
		"--keep-daily 9223372036854775807":            "cannot keep",
		"--keep-daily 0":                              "cannot keep 0",
		"--keep-daily 7 --every 5h":                   "interval 5h: with tiers",
		"--keep-daily 7 --every 1w":                   "interval of 7d cannot fill a tier that keeps one snapshot every 1d",
		"--keep-daily 7 --time-zone america/new_york": "use America/New_York",
		"--keep-daily 7 --time-zone utc":              "use UTC",
		"--keep-daily 7 --at 24:00":                   "HH:MM",
		"--keep-daily 7 --at 2pm":                     "HH:MM",
		"--keep-daily 7 --offset 2h":                  "--at",
		"--keep-daily 7 --every 7h":                   "invalid interval",
		"--keep-hourly 24 --every 1d":                 "omit --every",
		"--keep-daily 7 --time-zone Berlin":           "unknown time zone",
		"--keep-daily 7 --time-zone Local":            "unknown time zone",
		"--keep-daily 7 --time-zone ./localtime":      "unknown time zone",
		"--keep-daily 7 --time-zone Europe/../Zulu":   "unknown time zone",
	} {
		s.Exits(clitest.ExitUsage, create+"x "+flags, want)
	}
	s.Exits(clitest.ExitUsage, "snapshot schedule create "+strings.Repeat("db,", 65)+" x --keep-daily 7", "consistency group", "several schedules")
	s.OK(create+"auto --keep-hourly 3000 --keep-daily 7 --at 02:30 --time-zone Europe/Berlin", "keeps 3000 hourly, 7 daily")
	s.Exits(clitest.ExitFailed, create+"more --every 1d --keep 1000", "at most 4000 in all")
	s.OK("snapshot schedule list", "02:30 Europe/Berlin", ":30:00 CE", "3000 hourly, 7 daily")
}

func TestScheduleReplacement(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	s.OK("volume create a --size 1MiB")
	s.OK("volume create b --size 1MiB")
	s.OK("snapshot schedule create a auto --keep-daily 7 --at 02:30 --time-zone Asia/Tokyo --replace", "a new schedule", "02:30:00 JST")
	const other = "snapshot schedule create b auto --keep-daily 7"
	s.Exits(clitest.ExitFailed, other, "exists for volume a", "names are global")
	s.OK(other+" --replace --dry-run", "would replace", "would no longer cover a,")
	if out := s.OK(other+" --replace", "replaces", "02:30 Asia/Tokyo", "no longer covers a,"); strings.Contains(out, "new") {
		t.Error(out)
	}
}
