package main

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestTimelineListsGaps(t *testing.T) {
	var out strings.Builder
	from := time.Now().Add(-time.Hour)
	to := from.Add(time.Minute)
	printTimeline(&out, api.Timeline{
		Window: api.HistoryWindow{Seconds: 7200, Start: from},
		Gaps:   []api.HistoryGap{{From: from, To: to, Reason: "a is missing"}, {From: to, Reason: "b is missing"}},
	}, nil)
	for _, want := range []string{when(&from) + " to " + when(&to) + ": a is missing", when(&to) + " to now: b is missing"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not in:\n%s", want, &out)
		}
	}
}

func TestHistoryCommands(t *testing.T) {
	s := startShell(t)
	s.ok("volume create v --size 1M --target " + shellTarget)
	s.ok("volume history v", "keeps no history")
	s.failsWith(exitFailed, api.ReasonNotInHistory, "volume clone v copy --at 1m")
	s.exits(exitUsage, "volume set v --history 10s", "use 1m to 30d")
	s.ok("volume set v --history 24h", "history of 1d")

	session := s.login()
	for range 2 { // the first meets a unit attention
		if _, err := session.Execute(t.Context(), 0, []byte{0x2A, 0, 0, 0, 0, 0, 0, 0, 8, 0}, []byte("data"+string(make([]byte, 4092))), nil); err != nil {
			t.Fatal(err)
		}
	}
	_ = session.Close()
	s.ok("snapshot create v manual --wait")
	t.Log(s.ok("volume history v", "1d; reaches back to", "50ms or finer", "a month", "#", "manual"))
	s.ok("volume show v", "1d; reaches back to")
	s.ok("bucket inspect "+s.bucket, "1d; reaches back to")

	chosen := regexp.MustCompile(`as of (\S+),`).FindStringSubmatch(s.ok("volume clone v copy --at 0s"))[1]
	s.exits(exitUsage, "volume clone v@manual other --at "+chosen, "not both")
	s.exits(exitUsage, "volume rollback v@manual --at "+chosen, "not both")
	s.exits(exitUsage, "volume rollback v@ --at "+chosen, "invalid snapshot")
	s.exits(exitUsage, "volume rollback v --at yesterday", "invalid time")
	s.exits(exitUsage, "volume rollback v --at=", "invalid time")
	s.exits(exitUsage, "volume rollback v", "VOLUME@SNAPSHOT")
	s.failsWith(exitFailed, api.ReasonVolumeMapped, "volume rollback v --at "+chosen)
	s.ok("lun unmap " + shellTarget + " 0")
	s.exits(exitFailed, "volume rollback v --at 1h", "begins at")
	s.ok("volume rollback v --at "+chosen, "rolled back to its state as of "+chosen)
	s.ok("volume set v --history off", "History is off")
	s.ok("volume set v --history 0", "History is off")
}

func TestProtectionKeepsHistory(t *testing.T) {
	s := startShell(t)
	s.ok("volume create v --size 1M")
	s.ok("volume set v --history 1d --protect")
	for _, flags := range []string{"off", "0", "23h", "1h --protect", "1h --max-iops 500"} {
		s.failsWith(exitFailed, api.ReasonVolumeProtected, "volume set v --history "+flags)
	}
	s.exits(exitUsage, "volume set v --history 10s --protect=false")
	if v := decoded[api.Volume](t, s.ok("volume show v -o json")); v.History.Seconds != 86400 || !v.Protected || v.Limits.MaxIOPS != 0 {
		t.Fatalf("a refused command has changed the volume: %+v", v)
	}
	s.ok("volume set v --history 1d")
	s.ok("volume set v --history 2d", "history of 2d")
	s.ok("volume set v --history off --protect=false", "History is off", "Protection of volume v is off")
}
