package volumes

import (
	"errors"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/sitesetup"
	"github.com/isergate/isergate/internal/testtier"
)

func TestTokensPurgeWaitsForTheDelay(t *testing.T) {
	OnDelayedSites(t, func(s *DelayedSite) {
		path := "DELETE /v1/volumes/" + s.Volume("v").UUID
		s.Call(s.Admin, path, api.DeleteVolume{Lost: true}, api.ReasonSocketOnly)
		s.Call(s.Admin, path, api.DeleteVolume{PurgeAfterSeconds: new(1.0)}, "")
		s.Call(s.Admin, path, api.DeleteVolume{Purge: true, Lost: true}, "")
		time.Sleep(DeletionDelay - 10*time.Second)
		s.WantTrash("v")
		time.Sleep(30 * time.Second)
		s.WantTrash()
		if left, err := s.Socket.Restorable(s.T.Context(), s.Options.Bucket.URL); api.CodeOf(err) != api.CodeNotFound {
			s.T.Fatalf("the bucket still has %+v: %v", left, err)
		}
	})
}

// The volume's own time in the trash has long run out when a token ends its hold.
func TestPurgeWaitsForTheDelayAfterItsLastHold(t *testing.T) {
	for hold, nodes := range map[string]int{"retained": 1, "mapped": testtier.Long.Pick(1, 3)} {
		t.Run(hold, func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				s := NewDelayedSite(w, nodes)
				ctx, id := s.T.Context(), s.Volume("v").UUID
				NoError(s.T, ErrorOf(s.Socket.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s", Retain: hold == "retained"})))
				if hold == "mapped" {
					NoError(s.T, ErrorOf(s.Socket.MapLUN(ctx, IQN, api.MapLUN{Volume: "v@s", LUN: new(1)})))
				}
				content, err := DiskSum(ctx, s.Socket, "v@s")
				NoError(s.T, err)
				NoError(s.T, s.Socket.DeleteVolume(ctx, id, api.DeleteVolume{PurgeAfterSeconds: new(1.0)}))
				time.Sleep(DeletionDelay + 10*time.Second)
				if hold == "mapped" {
					s.Call(s.Admin, "DELETE /v1/targets/"+IQN+"/luns/1", nil, "")
					s.Restart()
				} else {
					s.Call(s.Admin, "PATCH /v1/volumes/"+id+"/snapshots/s", api.ChangeSnapshot{Retain: new(false)}, "")
					time.Sleep(20 * time.Second)
					if left := time.Until(s.Volume(id).Trash.PurgeAt); left < DeletionDelay-30*time.Second {
						s.T.Errorf("the purge is announced in %s", left)
					}
				}
				time.Sleep(DeletionDelay - 30*time.Second)
				NoError(s.T, WantSum(ctx, s.Socket, id+"@s", KeptDisk{Content: content}))
				time.Sleep(40 * time.Second)
				s.WantTrash()
			})
		})
	}
}

// A group is taken again when one volume lacks the period's snapshot and the scheduler starts anew.
func TestRepeatedGroupDisplacesNoSnapshot(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		const period = 2 * time.Minute
		s, ctx := NewDelayedSite(w, testtier.Long.Pick(1, 3)), w.T.Context()
		NoError(s.T, ErrorOf(s.Socket.CreateVolume(ctx, api.CreateVolume{Name: "other", SizeBytes: 1 << 20})))
		spec := api.ScheduleSpec{Name: "auto", Volumes: []string{"v", "other"}, EverySeconds: period.Seconds(), Keep: 2}
		NoError(s.T, ErrorOf(s.Socket.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: spec})))
		time.Sleep(time.Until(time.Now().Truncate(period).Add(period + 5*time.Second)))
		for range 2 {
			s.Call(s.Admin, "DELETE /v1/volumes/other/snapshots/"+s.Volume("other").Snapshots.Latest, nil, "")
			s.Restart()
		}
		for _, want := range []int{4, 4, 2} {
			if got := s.Volume("v").Snapshots.Count; got != want {
				s.T.Fatalf("%d snapshots at %s, want %d", got, time.Now(), want)
			}
			time.Sleep(Either(want == 2, 0, period))
		}
	})
}

func TestTokenCannotCutShortAPurgeDelay(t *testing.T) {
	OnDelayedSites(t, func(s *DelayedSite) {
		id := s.Volume("v").UUID
		NoError(s.T, s.Socket.DeleteVolume(s.T.Context(), id, api.DeleteVolume{PurgeAfterSeconds: new(86400.0)}))
		s.Call(s.Admin, "POST /v1/volumes/"+id+"/undelete", nil, "")
		s.Restart()
		s.Call(s.Admin, "DELETE /v1/volumes/"+id, api.DeleteVolume{Purge: true}, "")
		if left := time.Until(s.Volume(id).Trash.PurgeAt); left < 23*time.Hour {
			s.T.Fatalf("the purge is due in %s", left)
		}
		NoError(s.T, s.Socket.DeleteVolume(s.T.Context(), id, api.DeleteVolume{Purge: true}))
		s.WantTrash()
	})
}

func TestTokensSnapshotDeletionAndRollbackLeaveCopies(t *testing.T) {
	OnDelayedSites(t, func(s *DelayedSite) {
		ctx := s.T.Context()
		NoError(s.T, ErrorOf(s.Socket.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s:1"})))
		NoError(s.T, ErrorOf(s.Socket.MapLUN(ctx, IQN, api.MapLUN{Volume: "v", LUN: new(0)})))
		session, err := s.W.NewHost(Initiator).Login(s.Nodes[0], IQN)
		NoError(s.T, err)
		d, err := session.Attach(0)
		NoError(s.T, err)
		d.MustFill('b')
		s.Call(s.Admin, "POST /v1/volumes/v/rollback", api.RollbackVolume{Snapshot: "s:1"}, api.ReasonVolumeMapped)
		s.WantTrash()
		NoError(s.T, s.Socket.UnmapLUN(ctx, IQN, 0))
		first, err := DiskSum(ctx, s.Socket, "v@s:1")
		NoError(s.T, err)
		second, err := DiskSum(ctx, s.Socket, "v")
		NoError(s.T, err)

		s.Call(s.Admin, "POST /v1/volumes/v/rollback", api.RollbackVolume{Snapshot: "s:1"}, "")
		s.Call(s.Admin, "DELETE /v1/volumes/v/snapshots/s:1", nil, "")
		s.Call(s.Admin, "POST /v1/volumes/v/snapshots", api.CreateSnapshot{Name: "s:1"}, "")
		s.Call(s.Admin, "POST /v1/volumes/v.s-1/undelete", nil, api.ReasonSocketOnly)
		NoError(s.T, s.Socket.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
		s.Restart()
		s.WantTrash("v.before-rollback", "v.s-1")
		for name, want := range map[string]KeptDisk{"v.s-1": {Content: first}, "v.before-rollback": {Content: second}} {
			NoError(s.T, ErrorOf(s.Socket.UndeleteVolume(ctx, name, api.UndeleteVolume{})))
			NoError(s.T, WantSum(ctx, s.Socket, name, want))
		}
	})
}

// A snapshot is never gone without its copy, wherever a crash interrupts the request.
func TestCrashDuringATokensSnapshotDeletion(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s, ctx := NewDelayedSite(w, 1), w.T.Context()
		content, err := DiskSum(ctx, s.Socket, "v")
		NoError(s.T, err)
		interrupted := 0
		for after := time.Millisecond; after < 2*time.Second; after = after * 3 / 2 {
			name := strings.ReplaceAll(after.String(), "µ", "u")
			NoError(s.T, ErrorOf(s.Socket.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: name})))
			NoError(s.T, ErrorOf(s.Socket.WaitSnapshot(ctx, "v", name)))
			crashed := make(chan struct{})
			time.AfterFunc(after, func() { s.Crash(); close(crashed) })
			if s.Nodes[0].AsToken(s.Admin, http.MethodDelete, "/v1/volumes/v/snapshots/"+name, nil).Code != http.StatusOK {
				interrupted++
			}
			<-crashed
			s.Restart()
			source := "v@" + name
			if _, err := s.Socket.Snapshot(ctx, "v", name); api.ReasonOf(err) == api.ReasonSnapshotNotFound {
				source = "v." + name
				NoError(s.T, ErrorOf(s.Socket.UndeleteVolume(ctx, source, api.UndeleteVolume{})))
			}
			NoError(s.T, WantSum(ctx, s.Socket, source, KeptDisk{Content: content}))
		}
		if interrupted == 0 {
			s.T.Error("no crash interrupted a request")
		}
	})
}

func TestTokenShortensAHistoryAfterTheDelay(t *testing.T) {
	OnDelayedSites(t, func(s *DelayedSite) {
		shorten := func(seconds float64) {
			s.Call(s.Admin, "PATCH /v1/volumes/v", api.ChangeVolume{HistorySeconds: &seconds}, "")
		}
		wantAfter := func(wait time.Duration, seconds float64, pending bool) {
			s.T.Helper()
			time.Sleep(wait)
			if h := s.Volume("v").History; h.Seconds != seconds || h.NextAt.IsZero() == pending {
				s.T.Fatalf("history %+v, want %g seconds, and pending: %t", h, seconds, pending)
			}
		}
		shorten(7200)
		shorten(3600)
		s.Restart()
		wantAfter(DeletionDelay/2, 7200, true)
		shorten(3600) // keeps its time
		wantAfter(DeletionDelay/2, 3600, false)

		shorten(0)
		shorten(3600)
		wantAfter(0, 3600, false)
		shorten(0)
		NoError(s.T, ErrorOf(s.Socket.ProtectVolume(s.T.Context(), "v")))
		wantAfter(DeletionDelay+10*time.Second, 3600, false)
	})
}

func TestTokensScheduleSparesEarlierSnapshots(t *testing.T) {
	OnDelayedSites(t, func(s *DelayedSite) {
		spec := api.ScheduleSpec{Name: "often", Volumes: []string{"v"}, EverySeconds: 15, Keep: 5}
		NoError(s.T, ErrorOf(s.Socket.CreateSchedule(s.T.Context(), api.CreateSchedule{ScheduleSpec: spec})))
		time.Sleep(35 * time.Second)
		had := s.Volume("v").Snapshots.Count
		spec.Keep = 1
		s.Call(s.Admin, "DELETE /v1/schedules/often", nil, "")
		s.Call(s.Admin, "POST /v1/schedules", api.CreateSchedule{ScheduleSpec: spec}, "")
		s.Restart()
		time.Sleep(DeletionDelay - time.Minute)
		s.Call(s.Admin, "POST /v1/schedules", api.CreateSchedule{ScheduleSpec: spec, Replace: true}, "")
		if now := s.Volume("v").Snapshots.Count; had < 3 || now <= had {
			s.T.Fatalf("%d snapshots are left of %d and a new one", now, had)
		}
		time.Sleep(70 * time.Second)
		if now := s.Volume("v").Snapshots.Count; now > 2 {
			s.T.Fatalf("%d snapshots are left after the delay", now)
		}
	})
}

func TestScopedTokenKeepsAnAdministratorsGuards(t *testing.T) {
	OnDelayedSites(t, func(s *DelayedSite) {
		ctx, refused := s.T.Context(), api.ReasonOutOfScope
		team := s.NewToken(api.CreateAccessToken{Name: "team", Role: api.RoleOperator, Scope: api.Scope{Prefix: "v"}})
		NoError(s.T, ErrorOf(s.Socket.ChangeLabels(ctx, "v", api.ChangeLabels{Set: api.Labels{"tier": "gold"}})))
		NoError(s.T, ErrorOf(s.Socket.ChangeVolume(ctx, "v", api.ChangeVolume{MaxIOPS: new(int64(100))})))
		NoError(s.T, ErrorOf(s.Socket.ProtectVolume(ctx, "v")))
		selection := &api.VolumeSelection{Labels: []string{"tier=gold"}}
		NoError(s.T, ErrorOf(s.Socket.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "daily", Select: selection, KeepDaily: 7}})))
		time.Sleep(10 * time.Second)
		scheduled := s.Volume("v").Snapshots.Latest
		s.Call(s.Admin, "POST /v1/volumes/v/snapshots", api.CreateSnapshot{Name: "legal", Retain: true}, "")
		s.Call(team, "POST /v1/volumes/v/snapshots", api.CreateSnapshot{Name: "own", Retain: true}, "")
		s.Restart()

		s.Call(team, "DELETE /v1/volumes/v/snapshots/"+scheduled, nil, refused)
		s.Call(team, "PATCH /v1/volumes/v/snapshots/legal", api.ChangeSnapshot{Retain: new(true)}, "")
		s.Call(team, "PATCH /v1/volumes/v/snapshots/legal", api.ChangeSnapshot{Retain: new(false)}, refused)
		s.Call(team, "DELETE /v1/volumes/v/snapshots/legal", nil, refused)
		s.Call(team, "PATCH /v1/volumes/v", api.ChangeVolume{MaxIOPS: new(int64(0))}, refused)
		s.Call(team, "PATCH /v1/volumes/v", map[string]string{"ack": "memory"}, refused)
		s.Call(team, "PATCH /v1/volumes/v/labels", api.ChangeLabels{Remove: []string{"tier"}}, refused)

		s.Call(team, "PATCH /v1/volumes/v", api.ChangeVolume{SizeBytes: new(int64(2 << 20)), MaxIOPS: new(int64(100))}, "")
		s.Call(team, "PATCH /v1/volumes/v/labels", api.ChangeLabels{Set: api.Labels{"team": "a"}}, "")
		s.Call(team, "DELETE /v1/volumes/v/snapshots/own", nil, "")
		s.WantTrash("v.own")
	})
}

func TestDelayIsTheFloorOfAMirrorsDelay(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s, far, ctx := NewDelayedSite(w, 1), w.NewBucket("far"), w.T.Context()
		NoError(s.T, ErrorOf(s.Socket.AddMirror(ctx, api.AddMirror{Name: "m", URL: far.URL})))
		NoError(s.T, ErrorOf(s.Socket.WaitMirror(ctx, "m", api.WaitMirror{})))
		s.Call(s.Admin, "PATCH /v1/mirrors/m", api.ChangeMirror{DeleteAfterSeconds: new(86400.0)}, api.ReasonSocketOnly)
		m, err := s.Socket.ChangeMirror(ctx, "m", api.ChangeMirror{DeleteAfterSeconds: new(0.0)})
		if err != nil || m.DeleteAfterSeconds != DeletionDelay.Seconds() {
			s.T.Fatalf("%+v, %v", m, err)
		}
		NoError(s.T, s.Socket.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
		for _, want := range []int{1, 0} {
			time.Sleep(DeletionDelay - 10*time.Second)
			if left, err := s.Socket.Restorable(ctx, far.URL); err != nil && api.CodeOf(err) != api.CodeNotFound || len(left) != want {
				s.T.Fatalf("the mirror has %+v (%v), want %d", left, err, want)
			}
		}
	})
}

func TestTokenCannotGetAroundTheDelay(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s, ctx := NewDelayedSite(w, 3), w.T.Context()
		for _, request := range []string{
			"POST /v1/cluster/tokens", "POST /v1/cluster/join", "POST /v1/buckets/repoint", "POST /v1/mirrors/m/switch", "POST /v1/restore",
			"POST /v1/config/import", "POST /v1/standby/handover", "POST /v1/standby/step", "POST /v1/volumes/v/snapshot-step", "PUT /v1/volumes/v/chunk",
		} {
			s.Call(s.Admin, request, nil, api.ReasonSocketOnly)
		}
		NoError(s.T, ErrorOf(s.Socket.PublishSite(ctx, api.PublishSite{})))
		time.Sleep(15 * time.Second)

		// This site has the bucket, but not the configuration key.
		other, url := w.NewSite("b", SiteOptions{Bucket: s.Options.Bucket}), s.Options.Bucket.URL
		n, token := other.Nodes[0], other.NewToken(api.CreateAccessToken{Name: "other", Role: api.RoleAdmin})
		n.WantReply(token, "POST /v1/restore", api.RestoreVolume{From: url, Volume: "v", Force: true}, api.ReasonSocketOnly)
		n.WantReply(token, "POST /v1/standby/promote", api.PromoteSite{Force: true, Rebuild: &api.RebuildSite{Standalone: true}}, api.ReasonSocketOnly)
		n.WantReply(token, "POST /v1/standby/follow", api.FollowSite{URL: url}, "")
		n.WantReply(token, "POST /v1/standby/promote", api.PromoteSite{Force: true}, api.ReasonSocketOnly)
		p, err := n.Client.PromoteSite(ctx, api.PromoteSite{Force: true})
		if err != nil || !strings.Contains(strings.Join(p.Warnings, "\n"), "deletion_delay: 2m") {
			s.T.Errorf("%q, %v", p.Warnings, err)
		}
	})
}

// A node that was set up without the site's record would replace that record with its own settings.
func TestRebuildRefusesANodeWithoutTheSitesGuards(t *testing.T) {
	for lacking, refusal := range map[string]string{"delay": "deletion_delay: 2m", "authority": "certificate authority", "nothing": ""} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, bucket, file := w.T, w.NewBucket("first"), w.T.TempDir()+"/authority.key"
			authority, err := sitesetup.NewAuthority()
			NoError(t, errors.Join(err, os.WriteFile(file, authority, 0o600)))
			newSite := func(name, lacking string) *WorldSite {
				o := SharedKey
				o.Bucket, o.Configure = bucket, func(c *config.Config) {
					c.DeletionDelay, c.API.AuthorityKey = Either(lacking == "delay", 0, DeletionDelay), Either(lacking == "authority", "", file)
				}
				return w.NewSite(name, o)
			}
			lost := newSite("a", "nothing")
			WorldDisk(lost.Nodes[0], api.CreateVolume{}).MustFill('a')
			time.Sleep(time.Minute)
			lost.Wipe()
			c := newSite("b", lacking).Client()
			_, err = c.PromoteSite(t.Context(), api.PromoteSite{Rebuild: new(api.RebuildSite)})
			if refusal == "" {
				NoError(t, err)
				return
			}
			WantRefusal(t, err, refusal)
			p, err := c.PromoteSite(t.Context(), api.PromoteSite{Rebuild: new(api.RebuildSite), Force: true})
			if err != nil || !strings.Contains(strings.Join(p.Warnings, "\n"), refusal) {
				t.Errorf("%q, %v", p.Warnings, err)
			}
		})
	}
}
