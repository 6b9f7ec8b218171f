package gateway_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

const wrongBy = 400 * 24 * time.Hour

func TestWrongClockIsAProblemAndShortensNoDelay(t *testing.T) {
	OnDelayedSites(t, func(s *DelayedSite) {
		n := s.Owner()
		wantProblem := func(detail string) {
			s.T.Helper()
			o, err := s.Socket.Overview(s.T.Context())
			NoError(s.T, err)
			i := slices.IndexFunc(o.Problems, func(p api.Problem) bool { return p.ID == "node_impaired:clock_wrong" })
			if (i >= 0) != (detail != "") {
				s.T.Fatalf("want %q in %+v", detail, o.Problems)
			} else if i >= 0 && (!strings.Contains(o.Problems[i].Summary, "on node "+n.Name+" ") || !strings.Contains(o.Problems[i].Detail, detail)) {
				s.T.Fatalf("want node %s and %q in %+v", n.Name, detail, o.Problems[i])
			}
		}
		shorten := func(seconds float64) {
			n.WantReply(s.Admin, "PATCH /v1/volumes/v", api.ChangeVolume{HistorySeconds: &seconds}, "")
		}
		wantHistory := func(seconds float64) {
			s.T.Helper()
			if h := s.Volume("v").History; h.Seconds != seconds {
				s.T.Fatalf("history %+v, want %g seconds", h, seconds)
			}
		}
		shorten(7200)
		spec := api.ScheduleSpec{Name: "often", Volumes: []string{"v"}, EverySeconds: 15, Keep: 5}
		NoError(s.T, ErrorOf(s.Socket.CreateSchedule(s.T.Context(), api.CreateSchedule{ScheduleSpec: spec})))
		time.Sleep(35 * time.Second)
		had, _ := s.Socket.Snapshots(s.T.Context(), "v")
		wantProblem("")

		// The delay begins while the clock is behind, and runs while it is ahead.
		s.ShiftClock(n, -wrongBy)
		shorten(3600)
		spec.Keep = 1
		n.WantReply(s.Admin, "DELETE /v1/schedules/often", nil, "")
		n.WantReply(s.Admin, "POST /v1/schedules", api.CreateSchedule{ScheduleSpec: spec}, "")
		time.Sleep(gateway.AskDateEvery + 3*gateway.ClockPoll)
		wantProblem("400d behind ")
		s.ShiftClock(n, wrongBy)
		NoError(s.T, ErrorOf(s.Socket.CreateVolume(s.T.Context(), api.CreateVolume{Name: "w", SizeBytes: 1 << 20}))) // wakes the housekeeping
		time.Sleep(gateway.AskDateEvery + 3*gateway.ClockPoll)
		wantProblem("400d ahead of ")
		wantHistory(7200)
		has, _ := s.Socket.Snapshots(s.T.Context(), "v")
		if len(had) < 3 || len(has) < len(had) || has[0].UUID != had[0].UUID {
			s.T.Fatalf("of the snapshots %v, these are left: %v", had, has)
		}

		s.ShiftClock(n, 0)
		time.Sleep(DeletionDelay)
		wantProblem("")
		wantHistory(3600)
	})
}

func TestTokensExpireByTheMajoritysDate(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3})
		time.Sleep(3 * gateway.ClockPoll)
		s.Nodes[0].Gateway().Parts.Clock.Shift(-wrongBy)
		s.Nodes[1].Gateway().Parts.Clock.Shift(wrongBy)
		token := s.NewToken(api.CreateAccessToken{Name: "brief", Role: api.RoleViewer, ValidSeconds: new(20.0)})
		for _, want := range []api.Reason{"", api.Reason(api.CodeDenied)} {
			for _, n := range s.Nodes {
				n.WantReply(token, "GET /v1/whoami", nil, want)
			}
			time.Sleep(20 * time.Second)
		}
	})
}
