package gateway

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

const wrongBy = 400 * 24 * time.Hour

// shiftClock gives a node of a cluster, or a single one whose store shows the true date, a wrong clock.
func (s *delayedSite) shiftClock(n *simNode, d time.Duration) {
	clock := n.gateway().clock
	if clock.Shift(d); len(s.nodes) == 1 {
		clock.NoteStore("the store", time.Now())
	}
}

func (s *delayedSite) owner() *simNode {
	if len(s.nodes) == 1 {
		return s.nodes[0]
	}
	owner, _ := s.ownerAndOther("v")
	return owner
}

func TestWrongClockIsAProblemAndShortensNoDelay(t *testing.T) {
	onDelayedSites(t, func(s *delayedSite) {
		n := s.owner()
		wantProblem := func(detail string) {
			s.t.Helper()
			o, err := s.socket.Overview(s.t.Context())
			noError(s.t, err)
			i := slices.IndexFunc(o.Problems, func(p api.Problem) bool { return p.ID == "node_impaired:clock_wrong" })
			if (i >= 0) != (detail != "") {
				s.t.Fatalf("want %q in %+v", detail, o.Problems)
			} else if i >= 0 && (!strings.Contains(o.Problems[i].Summary, "on node "+n.name+" ") || !strings.Contains(o.Problems[i].Detail, detail)) {
				s.t.Fatalf("want node %s and %q in %+v", n.name, detail, o.Problems[i])
			}
		}
		shorten := func(seconds float64) {
			n.wantReply(s.admin, "PATCH /v1/volumes/v", api.ChangeVolume{HistorySeconds: &seconds}, "")
		}
		wantHistory := func(seconds float64) {
			s.t.Helper()
			if h := s.volume("v").History; h.Seconds != seconds {
				s.t.Fatalf("history %+v, want %g seconds", h, seconds)
			}
		}
		shorten(7200)
		spec := api.ScheduleSpec{Name: "often", Volumes: []string{"v"}, EverySeconds: 15, Keep: 5}
		noError(s.t, errorOf(s.socket.CreateSchedule(s.t.Context(), api.CreateSchedule{ScheduleSpec: spec})))
		time.Sleep(35 * time.Second)
		had, _ := s.socket.Snapshots(s.t.Context(), "v")
		wantProblem("")

		// The delay begins while the clock is behind, and runs while it is ahead.
		s.shiftClock(n, -wrongBy)
		shorten(3600)
		spec.Keep = 1
		n.wantReply(s.admin, "DELETE /v1/schedules/often", nil, "")
		n.wantReply(s.admin, "POST /v1/schedules", api.CreateSchedule{ScheduleSpec: spec}, "")
		time.Sleep(askDateEvery + 3*clockPoll)
		wantProblem("400d behind ")
		s.shiftClock(n, wrongBy)
		noError(s.t, errorOf(s.socket.CreateVolume(s.t.Context(), api.CreateVolume{Name: "w", SizeBytes: 1 << 20}))) // wakes the housekeeping
		time.Sleep(askDateEvery + 3*clockPoll)
		wantProblem("400d ahead of ")
		wantHistory(7200)
		has, _ := s.socket.Snapshots(s.t.Context(), "v")
		if len(had) < 3 || len(has) < len(had) || has[0].UUID != had[0].UUID {
			s.t.Fatalf("of the snapshots %v, these are left: %v", had, has)
		}

		s.shiftClock(n, 0)
		time.Sleep(testDelay)
		wantProblem("")
		wantHistory(3600)
	})
}

func TestTokensExpireByTheMajoritysDate(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		s := w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 3})
		time.Sleep(3 * clockPoll)
		s.nodes[0].gateway().clock.Shift(-wrongBy)
		s.nodes[1].gateway().clock.Shift(wrongBy)
		token := s.newToken(api.CreateAccessToken{Name: "brief", Role: api.RoleViewer, ValidSeconds: new(20.0)})
		for _, want := range []api.Reason{"", api.Reason(api.CodeDenied)} {
			for _, n := range s.nodes {
				n.wantReply(token, "GET /v1/whoami", nil, want)
			}
			time.Sleep(20 * time.Second)
		}
	})
}
