package volumecmd

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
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
	for _, want := range []string{view.When(&from) + " to " + view.When(&to) + ": a is missing", view.When(&to) + " to now: b is missing"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not in:\n%s", want, &out)
		}
	}
}

func TestHistoryCommands(t *testing.T) {
	s := clitest.StartShell(t)
	s.OK("volume create v --size 1M --target " + clitest.Target)
	s.OK("volume history v", "keeps no history")
	s.FailsWith(clitest.ExitFailed, api.ReasonNotInHistory, "volume clone v copy --at 1m")
	s.Exits(clitest.ExitUsage, "volume set v --history 10s", "use 1m to 30d")
	s.OK("volume set v --history 24h", "history of 1d")

	session := s.Login()
	for range 2 { // the first meets a unit attention
		if _, err := session.Execute(t.Context(), 0, []byte{0x2A, 0, 0, 0, 0, 0, 0, 0, 8, 0}, []byte("data"+string(make([]byte, 4092))), nil); err != nil {
			t.Fatal(err)
		}
	}
	_ = session.Close()
	s.OK("snapshot create v manual --wait")
	t.Log(s.OK("volume history v", "1d; reaches back to", "50ms or finer", "a month", "#", "manual"))
	s.OK("volume show v", "1d; reaches back to")
	s.OK("bucket inspect "+s.Bucket, "1d; reaches back to")

	chosen := regexp.MustCompile(`as of (\S+),`).FindStringSubmatch(s.OK("volume clone v copy --at 0s"))[1]
	s.Exits(clitest.ExitUsage, "volume clone v@manual other --at "+chosen, "not both")
	s.Exits(clitest.ExitUsage, "volume rollback v@manual --at "+chosen, "not both")
	s.Exits(clitest.ExitUsage, "volume rollback v@ --at "+chosen, "invalid snapshot")
	s.Exits(clitest.ExitUsage, "volume rollback v --at yesterday", "invalid time")
	s.Exits(clitest.ExitUsage, "volume rollback v --at=", "invalid time")
	s.Exits(clitest.ExitUsage, "volume rollback v", "VOLUME@SNAPSHOT")
	s.FailsWith(clitest.ExitFailed, api.ReasonVolumeMapped, "volume rollback v --at "+chosen)
	s.OK("lun unmap " + clitest.Target + " 0")
	s.Exits(clitest.ExitFailed, "volume rollback v --at 1h", "begins at")
	s.OK("volume rollback v --at "+chosen, "rolled back to its state as of "+chosen)
	s.OK("volume set v --history off", "History is off")
	s.OK("volume set v --history 0", "History is off")
}

func TestProtectionKeepsHistory(t *testing.T) {
	s := clitest.StartShell(t)
	s.OK("volume create v --size 1M")
	s.OK("volume set v --history 1d --protect")
	for _, flags := range []string{"off", "0", "23h", "1h --protect", "1h --max-iops 500"} {
		s.FailsWith(clitest.ExitFailed, api.ReasonVolumeProtected, "volume set v --history "+flags)
	}
	s.Exits(clitest.ExitUsage, "volume set v --history 10s --protect=false")
	if v := clitest.Decoded[api.Volume](t, s.OK("volume show v -o json")); v.History.Seconds != 86400 || !v.Protected || v.Limits.MaxIOPS != 0 {
		t.Fatalf("a refused command has changed the volume: %+v", v)
	}
	s.OK("volume set v --history 1d")
	s.OK("volume set v --history 2d", "history of 2d")
	s.OK("volume set v --history off --protect=false", "History is off", "Protection of volume v is off")
}
