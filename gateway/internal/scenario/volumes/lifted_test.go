package volumes

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestLiftedGuardsAreAnnounced(t *testing.T) {
	OnDelayedSites(t, func(s *DelayedSite) {
		driver := s.NewToken(api.CreateAccessToken{Name: "driver", Role: api.RoleOperator, Scope: api.Scope{Prefix: "v"}})
		schedule := func(keep int) api.CreateSchedule {
			selection := &api.VolumeSelection{Prefix: "v", ExcludeLabels: []string{"skip"}}
			return api.CreateSchedule{Replace: true, ScheduleSpec: api.ScheduleSpec{Name: "auto", Select: selection, EverySeconds: 3600, Keep: keep}}
		}
		history := func(seconds float64) api.ChangeVolume { return api.ChangeVolume{HistorySeconds: &seconds} }
		const v = " /v1/volumes/v"
		for _, step := range []struct {
			token, request string
			body           any
			want           string
		}{
			{s.Admin, "POST /v1/mirrors", api.AddMirror{Name: "m", URL: s.W.NewBucket("second").URL}, ""},
			{s.Admin, "PATCH /v1/mirrors/m", api.ChangeMirror{MaxBytesPerSecond: new(int64(1 << 20))}, "admin changed mirror m"},
			{s.Admin, "DELETE /v1/mirrors/m", nil, "admin removed mirror m (in effect since"},
			{s.Admin, "DELETE" + v + "/protection", nil, ""},
			{s.Admin, "PUT" + v + "/protection", nil, ""},
			{s.Admin, "DELETE" + v + "/protection", nil, "admin removed the protection of v"},
			{s.Admin, "PATCH" + v, history(7200), ""},
			{driver, "PATCH" + v, history(3600), "driver shortened the history of v to 1h (deadline"},
			{driver, "PATCH" + v, history(3600), ""},
			{s.Admin, "PATCH" + v, history(0), "admin turned off the history of v (deadline"},
			{s.Admin, "PATCH" + v, api.ChangeVolume{Flush: new("object")}, ""},
			{s.Admin, "PATCH" + v, api.ChangeVolume{Ack: new("memory")}, "admin lowered the durability of v"},
			{s.Admin, "PATCH" + v, api.ChangeVolume{OnUnmet: new("degrade")}, "admin lowered the durability of v"},
			{s.Admin, "POST" + v + "/snapshots", api.CreateSnapshot{Name: "s", Retain: true}, ""},
			{s.Admin, "POST" + v + "/rollback", api.RollbackVolume{Snapshot: "s"}, "admin rolled back volume v (deadline"},
			{s.Admin, "PATCH" + v + "/snapshots/s", api.ChangeSnapshot{Retain: new(false)}, `admin released snapshot "s" of v`},
			{s.Admin, "DELETE" + v + "/snapshots/s", nil, ""}, // its own
			{s.Admin, "POST /v1/schedules", schedule(9), ""},
			{s.Admin, "POST /v1/schedules", schedule(9), ""},
			{s.Admin, "POST /v1/schedules", schedule(1), "admin changed schedule auto (deadline"},
			{driver, "PATCH" + v + "/labels", api.ChangeLabels{Set: api.Labels{"skip": "1"}}, "driver took v out of schedule auto"},
			{driver, "PATCH" + v + "/labels", api.ChangeLabels{Remove: []string{"skip"}}, ""},
			{s.Admin, "POST" + v + "/rename", api.RenameVolume{Name: "w"}, "admin took v out of schedule auto"},
			{s.Admin, "POST /v1/volumes/w/rename", api.RenameVolume{Name: "v"}, ""},
			{s.Admin, "DELETE /v1/schedules/auto", nil, "admin deleted schedule auto"},
			{s.Admin, "POST /v1/schedules", schedule(1), `admin created schedule "auto"`},
			{driver, "POST" + v + "/clone", api.CloneVolume{Name: "v2"}, ""},
			{driver, "POST" + v + "2/snapshots", api.CreateSnapshot{Name: "s", Retain: true}, ""},
			{driver, "PATCH" + v + "2/snapshots/s", api.ChangeSnapshot{Retain: new(false)}, ""},
			{driver, "DELETE" + v + "2/snapshots/s", nil, ""},
			{driver, "DELETE" + v + "2", api.DeleteVolume{Purge: true}, ""},
			{s.Admin, "DELETE" + v, api.DeleteVolume{Purge: true}, "admin deleted volume v (deadline"},
			{s.Admin, "DELETE" + v + "?idempotent=true", api.DeleteVolume{Purge: true}, ""},
		} {
			if s.T.Log(step.request); step.request == "DELETE /v1/schedules/auto" {
				time.Sleep(15 * time.Second) // so that it leaves a snapshot
			}
			s.Nodes[len(s.Nodes)-1].WantReply(step.token, step.request, step.body, "")
			s.WantLifted(step.want)
		}
	})
}

func TestNoTokenHidesALiftedGuard(t *testing.T) {
	OnDelayedSites(t, func(s *DelayedSite) {
		t, ctx, month := s.T, s.T.Context(), api.SilenceProblem{DurationSeconds: 30 * 86400}
		NoError(t, ErrorOf(s.Socket.ProtectVolume(ctx, "v")))
		NoError(t, ErrorOf(s.Socket.UnprotectVolume(ctx, "v")))
		NoError(t, ErrorOf(s.Socket.ProtectVolume(ctx, "v")))
		s.Call(s.Admin, "DELETE /v1/volumes/v", api.DeleteVolume{Purge: true}, api.ReasonVolumeProtected)
		s.Call(s.Admin, "DELETE /v1/volumes/v/snapshots/none", nil, api.ReasonSnapshotNotFound)
		s.WantLifted("")

		s.Call(s.Admin, "PUT /v1/silences/all", month, "")
		s.Call(s.Admin, "DELETE /v1/volumes/v/protection", nil, "")
		s.Restart()
		for _, n := range s.Nodes {
			n.WantReply(s.Admin, "PUT /v1/silences/guard_lifted", month, api.ReasonSocketOnly)
			n.WantReply(s.Admin, "POST /v1/problems/guard_lifted/acknowledge", nil, api.ReasonSocketOnly)
			n.WantReply(s.Admin, "POST /v1/problems/guard_lifted/dismiss", nil, api.ReasonSocketOnly)
		}
		if len(s.Nodes) > 1 {
			Those(s.Nodes, func(n *SimNode) bool { return n.Gateway().Parts.Monitor.Coordinator() })[0].Crash()
		}
		time.Sleep(30 * time.Second)
		n := Those(s.Nodes, (*SimNode).Running)[0]
		p, err := LiftedProblem(ctx, n.Client)
		if err != nil || p.Severity != api.SeverityWarning || !p.SilencedUntil.IsZero() || !n.Gateway().Parts.Monitor.IsOpen(p.ID) {
			t.Fatalf("%+v, %v", p, err)
		}

		// An acknowledgement covers only what the administrator has seen.
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second))) // away from a minute's end
		n.WantReply(s.Admin, "DELETE /v1/volumes/v", api.DeleteVolume{Purge: true}, "")
		NoError(t, n.Client.AcknowledgeProblem(ctx, p.ID, api.AcknowledgeProblem{Before: &p.LastLoss}))
		s.Socket = n.Client
		s.WantLifted("admin deleted volume v (deadline " + time.Now().Add(DeletionDelay).UTC().Format("2006-01-02 15:04"))
		s.WantLifted("")
	})
}
