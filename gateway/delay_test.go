package gateway

import (
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/sitesetup"
	"github.com/isergate/isergate/internal/testtier"
)

const testDelay = 2 * time.Minute

// delayedSite has a deletion delay, and a volume v that holds 'a' and is not mapped.
type delayedSite struct {
	*worldSite
	t      *testing.T
	socket *api.Client
	admin  string // a token
}

func onDelayedSites(t *testing.T, test func(*delayedSite)) {
	for name, nodes := range map[string]int{"one node": 1, "cluster": 3} {
		t.Run(name, func(t *testing.T) {
			runWorld(t, 1, func(w *simWorld) { test(newDelayedSite(w, nodes)) })
		})
	}
}

func newDelayedSite(w *simWorld, nodes int) *delayedSite {
	site := w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: nodes, configure: func(c *config.Config) { c.DeletionDelay = testDelay }})
	s := &delayedSite{worldSite: site, t: w.t, socket: site.client()}
	s.admin = site.newToken(api.CreateAccessToken{Name: "admin", Role: api.RoleAdmin})
	d := worldDisk(site.nodes[0], api.CreateVolume{})
	d.mustFill('a')
	d.session.close()
	noError(s.t, s.socket.UnmapLUN(s.t.Context(), iqn, 0))
	return s
}

func (s *worldSite) newToken(r api.CreateAccessToken) string {
	token, err := s.client().CreateAccessToken(s.w.t.Context(), r)
	noError(s.w.t, err)
	time.Sleep(time.Second)
	return token.Secret
}

// call sends "METHOD PATH" through a node that does not own v, if there is one. An empty reason means success.
func (s *delayedSite) call(token, request string, body any, want api.Reason) {
	s.t.Helper()
	n := s.nodes[0]
	if len(s.nodes) > 1 && n.ownsDisk() {
		n = s.nodes[1]
	}
	n.wantReply(token, request, body, want)
}

func (n *simNode) wantReply(token, request string, body any, want api.Reason) {
	t := n.site.w.t
	t.Helper()
	method, path, _ := strings.Cut(request, " ")
	reply := n.asToken(token, method, path, body)
	var failure struct{ Error api.Error }
	if reply.Code != http.StatusOK {
		noError(t, json.Unmarshal(reply.Body.Bytes(), &failure))
	}
	if failure.Error.Reason != want {
		t.Fatalf("%s %s: %d %s, want %q", request, briefly(body), reply.Code, reply.Body, want)
	}
}

func (s *delayedSite) volume(name string) api.Volume {
	s.t.Helper()
	var v api.Volume
	noError(s.t, retrySimulated(func() (err error) {
		v, err = s.socket.Volume(s.t.Context(), name)
		return err
	}))
	return v
}

func (s *delayedSite) wantTrash(names ...string) {
	s.t.Helper()
	time.Sleep(time.Second)
	all, err := s.socket.ListVolumes(s.t.Context(), api.VolumeFilter{Deleted: api.DeletedOnly})
	var got []string
	for _, v := range all {
		got = append(got, v.Trash.Name)
	}
	if slices.Sort(got); err != nil || !slices.Equal(got, names) {
		s.t.Fatalf("the trash holds %q (%v), want %q", got, err, names)
	}
}

func (s *delayedSite) restart() {
	s.crash()
	noError(s.t, s.start())
	time.Sleep(20 * time.Second)
}

func TestTokensPurgeWaitsForTheDelay(t *testing.T) {
	onDelayedSites(t, func(s *delayedSite) {
		path := "DELETE /v1/volumes/" + s.volume("v").UUID
		s.call(s.admin, path, api.DeleteVolume{Lost: true}, api.ReasonSocketOnly)
		s.call(s.admin, path, api.DeleteVolume{PurgeAfterSeconds: new(1.0)}, "")
		s.call(s.admin, path, api.DeleteVolume{Purge: true, Lost: true}, "")
		time.Sleep(testDelay - 10*time.Second)
		s.wantTrash("v")
		time.Sleep(30 * time.Second)
		s.wantTrash()
		if left, err := s.socket.Restorable(s.t.Context(), s.options.bucket.url); api.CodeOf(err) != api.CodeNotFound {
			s.t.Fatalf("the bucket still has %+v: %v", left, err)
		}
	})
}

// The volume's own time in the trash has long run out when a token ends its hold.
func TestPurgeWaitsForTheDelayAfterItsLastHold(t *testing.T) {
	for hold, nodes := range map[string]int{"retained": 1, "mapped": testtier.Long.Pick(1, 3)} {
		t.Run(hold, func(t *testing.T) {
			runWorld(t, 1, func(w *simWorld) {
				s := newDelayedSite(w, nodes)
				ctx, id := s.t.Context(), s.volume("v").UUID
				noError(s.t, errorOf(s.socket.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s", Retain: hold == "retained"})))
				if hold == "mapped" {
					noError(s.t, errorOf(s.socket.MapLUN(ctx, iqn, api.MapLUN{Volume: "v@s", LUN: new(1)})))
				}
				content, err := diskSum(ctx, s.socket, "v@s")
				noError(s.t, err)
				noError(s.t, s.socket.DeleteVolume(ctx, id, api.DeleteVolume{PurgeAfterSeconds: new(1.0)}))
				time.Sleep(testDelay + 10*time.Second)
				if hold == "mapped" {
					s.call(s.admin, "DELETE /v1/targets/"+iqn+"/luns/1", nil, "")
					s.restart()
				} else {
					s.call(s.admin, "PATCH /v1/volumes/"+id+"/snapshots/s", api.ChangeSnapshot{Retain: new(false)}, "")
					time.Sleep(20 * time.Second)
					if left := time.Until(s.volume(id).Trash.PurgeAt); left < testDelay-30*time.Second {
						s.t.Errorf("the purge is announced in %s", left)
					}
				}
				time.Sleep(testDelay - 30*time.Second)
				noError(s.t, wantSum(ctx, s.socket, id+"@s", keptDisk{content: content}))
				time.Sleep(40 * time.Second)
				s.wantTrash()
			})
		})
	}
}

// A group is taken again when one volume lacks the period's snapshot and the scheduler starts anew.
func TestRepeatedGroupDisplacesNoSnapshot(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		const period = 2 * time.Minute
		s, ctx := newDelayedSite(w, testtier.Long.Pick(1, 3)), w.t.Context()
		noError(s.t, errorOf(s.socket.CreateVolume(ctx, api.CreateVolume{Name: "other", SizeBytes: 1 << 20})))
		spec := api.ScheduleSpec{Name: "auto", Volumes: []string{"v", "other"}, EverySeconds: period.Seconds(), Keep: 2}
		noError(s.t, errorOf(s.socket.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: spec})))
		time.Sleep(time.Until(time.Now().Truncate(period).Add(period + 5*time.Second)))
		for range 2 {
			s.call(s.admin, "DELETE /v1/volumes/other/snapshots/"+s.volume("other").Snapshots.Latest, nil, "")
			s.restart()
		}
		for _, want := range []int{4, 4, 2} {
			if got := s.volume("v").Snapshots.Count; got != want {
				s.t.Fatalf("%d snapshots at %s, want %d", got, time.Now(), want)
			}
			time.Sleep(either(want == 2, 0, period))
		}
	})
}

func TestTokenCannotCutShortAPurgeDelay(t *testing.T) {
	onDelayedSites(t, func(s *delayedSite) {
		id := s.volume("v").UUID
		noError(s.t, s.socket.DeleteVolume(s.t.Context(), id, api.DeleteVolume{PurgeAfterSeconds: new(86400.0)}))
		s.call(s.admin, "POST /v1/volumes/"+id+"/undelete", nil, "")
		s.restart()
		s.call(s.admin, "DELETE /v1/volumes/"+id, api.DeleteVolume{Purge: true}, "")
		if left := time.Until(s.volume(id).Trash.PurgeAt); left < 23*time.Hour {
			s.t.Fatalf("the purge is due in %s", left)
		}
		noError(s.t, s.socket.DeleteVolume(s.t.Context(), id, api.DeleteVolume{Purge: true}))
		s.wantTrash()
	})
}

func TestTokensSnapshotDeletionAndRollbackLeaveCopies(t *testing.T) {
	onDelayedSites(t, func(s *delayedSite) {
		ctx := s.t.Context()
		noError(s.t, errorOf(s.socket.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s:1"})))
		noError(s.t, errorOf(s.socket.MapLUN(ctx, iqn, api.MapLUN{Volume: "v", LUN: new(0)})))
		session, err := s.w.newHost(initiator).login(s.nodes[0], iqn)
		noError(s.t, err)
		d, err := session.attach(0)
		noError(s.t, err)
		d.mustFill('b')
		s.call(s.admin, "POST /v1/volumes/v/rollback", api.RollbackVolume{Snapshot: "s:1"}, api.ReasonVolumeMapped)
		s.wantTrash()
		noError(s.t, s.socket.UnmapLUN(ctx, iqn, 0))
		first, err := diskSum(ctx, s.socket, "v@s:1")
		noError(s.t, err)
		second, err := diskSum(ctx, s.socket, "v")
		noError(s.t, err)

		s.call(s.admin, "POST /v1/volumes/v/rollback", api.RollbackVolume{Snapshot: "s:1"}, "")
		s.call(s.admin, "DELETE /v1/volumes/v/snapshots/s:1", nil, "")
		s.call(s.admin, "POST /v1/volumes/v/snapshots", api.CreateSnapshot{Name: "s:1"}, "")
		s.call(s.admin, "POST /v1/volumes/v.s-1/undelete", nil, api.ReasonSocketOnly)
		noError(s.t, s.socket.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
		s.restart()
		s.wantTrash("v.before-rollback", "v.s-1")
		for name, want := range map[string]keptDisk{"v.s-1": {content: first}, "v.before-rollback": {content: second}} {
			noError(s.t, errorOf(s.socket.UndeleteVolume(ctx, name, api.UndeleteVolume{})))
			noError(s.t, wantSum(ctx, s.socket, name, want))
		}
	})
}

// A snapshot is never gone without its copy, wherever a crash interrupts the request.
func TestCrashDuringATokensSnapshotDeletion(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		s, ctx := newDelayedSite(w, 1), w.t.Context()
		content, err := diskSum(ctx, s.socket, "v")
		noError(s.t, err)
		interrupted := 0
		for after := time.Millisecond; after < 2*time.Second; after = after * 3 / 2 {
			name := strings.ReplaceAll(after.String(), "µ", "u")
			noError(s.t, errorOf(s.socket.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: name})))
			noError(s.t, errorOf(s.socket.WaitSnapshot(ctx, "v", name)))
			crashed := make(chan struct{})
			time.AfterFunc(after, func() { s.crash(); close(crashed) })
			if s.nodes[0].asToken(s.admin, http.MethodDelete, "/v1/volumes/v/snapshots/"+name, nil).Code != http.StatusOK {
				interrupted++
			}
			<-crashed
			s.restart()
			source := "v@" + name
			if _, err := s.socket.Snapshot(ctx, "v", name); api.ReasonOf(err) == api.ReasonSnapshotNotFound {
				source = "v." + name
				noError(s.t, errorOf(s.socket.UndeleteVolume(ctx, source, api.UndeleteVolume{})))
			}
			noError(s.t, wantSum(ctx, s.socket, source, keptDisk{content: content}))
		}
		if interrupted == 0 {
			s.t.Error("no crash interrupted a request")
		}
	})
}

func TestTokenShortensAHistoryAfterTheDelay(t *testing.T) {
	onDelayedSites(t, func(s *delayedSite) {
		shorten := func(seconds float64) {
			s.call(s.admin, "PATCH /v1/volumes/v", api.ChangeVolume{HistorySeconds: &seconds}, "")
		}
		wantAfter := func(wait time.Duration, seconds float64, pending bool) {
			s.t.Helper()
			time.Sleep(wait)
			if h := s.volume("v").History; h.Seconds != seconds || h.NextAt.IsZero() == pending {
				s.t.Fatalf("history %+v, want %g seconds, and pending: %t", h, seconds, pending)
			}
		}
		shorten(7200)
		shorten(3600)
		s.restart()
		wantAfter(testDelay/2, 7200, true)
		shorten(3600) // keeps its time
		wantAfter(testDelay/2, 3600, false)

		shorten(0)
		shorten(3600)
		wantAfter(0, 3600, false)
		shorten(0)
		noError(s.t, errorOf(s.socket.ProtectVolume(s.t.Context(), "v")))
		wantAfter(testDelay+10*time.Second, 3600, false)
	})
}

func TestTokensScheduleSparesEarlierSnapshots(t *testing.T) {
	onDelayedSites(t, func(s *delayedSite) {
		spec := api.ScheduleSpec{Name: "often", Volumes: []string{"v"}, EverySeconds: 15, Keep: 5}
		noError(s.t, errorOf(s.socket.CreateSchedule(s.t.Context(), api.CreateSchedule{ScheduleSpec: spec})))
		time.Sleep(35 * time.Second)
		had := s.volume("v").Snapshots.Count
		spec.Keep = 1
		s.call(s.admin, "DELETE /v1/schedules/often", nil, "")
		s.call(s.admin, "POST /v1/schedules", api.CreateSchedule{ScheduleSpec: spec}, "")
		s.restart()
		time.Sleep(testDelay - time.Minute)
		s.call(s.admin, "POST /v1/schedules", api.CreateSchedule{ScheduleSpec: spec, Replace: true}, "")
		if now := s.volume("v").Snapshots.Count; had < 3 || now <= had {
			s.t.Fatalf("%d snapshots are left of %d and a new one", now, had)
		}
		time.Sleep(70 * time.Second)
		if now := s.volume("v").Snapshots.Count; now > 2 {
			s.t.Fatalf("%d snapshots are left after the delay", now)
		}
	})
}

func TestScopedTokenKeepsAnAdministratorsGuards(t *testing.T) {
	onDelayedSites(t, func(s *delayedSite) {
		ctx, refused := s.t.Context(), api.ReasonOutOfScope
		team := s.newToken(api.CreateAccessToken{Name: "team", Role: api.RoleOperator, Scope: api.Scope{Prefix: "v"}})
		noError(s.t, errorOf(s.socket.ChangeLabels(ctx, "v", api.ChangeLabels{Set: api.Labels{"tier": "gold"}})))
		noError(s.t, errorOf(s.socket.ChangeVolume(ctx, "v", api.ChangeVolume{MaxIOPS: new(int64(100))})))
		noError(s.t, errorOf(s.socket.ProtectVolume(ctx, "v")))
		selection := &api.VolumeSelection{Labels: []string{"tier=gold"}}
		noError(s.t, errorOf(s.socket.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "daily", Select: selection, KeepDaily: 7}})))
		time.Sleep(10 * time.Second)
		scheduled := s.volume("v").Snapshots.Latest
		s.call(s.admin, "POST /v1/volumes/v/snapshots", api.CreateSnapshot{Name: "legal", Retain: true}, "")
		s.call(team, "POST /v1/volumes/v/snapshots", api.CreateSnapshot{Name: "own", Retain: true}, "")
		s.restart()

		s.call(team, "DELETE /v1/volumes/v/snapshots/"+scheduled, nil, refused)
		s.call(team, "PATCH /v1/volumes/v/snapshots/legal", api.ChangeSnapshot{Retain: new(true)}, "")
		s.call(team, "PATCH /v1/volumes/v/snapshots/legal", api.ChangeSnapshot{Retain: new(false)}, refused)
		s.call(team, "DELETE /v1/volumes/v/snapshots/legal", nil, refused)
		s.call(team, "PATCH /v1/volumes/v", api.ChangeVolume{MaxIOPS: new(int64(0))}, refused)
		s.call(team, "PATCH /v1/volumes/v", map[string]string{"ack": "memory"}, refused)
		s.call(team, "PATCH /v1/volumes/v/labels", api.ChangeLabels{Remove: []string{"tier"}}, refused)

		s.call(team, "PATCH /v1/volumes/v", api.ChangeVolume{SizeBytes: new(int64(2 << 20)), MaxIOPS: new(int64(100))}, "")
		s.call(team, "PATCH /v1/volumes/v/labels", api.ChangeLabels{Set: api.Labels{"team": "a"}}, "")
		s.call(team, "DELETE /v1/volumes/v/snapshots/own", nil, "")
		s.wantTrash("v.own")
	})
}

func TestDelayIsTheFloorOfAMirrorsDelay(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		s, far, ctx := newDelayedSite(w, 1), w.newBucket("far"), w.t.Context()
		noError(s.t, errorOf(s.socket.AddMirror(ctx, api.AddMirror{Name: "m", URL: far.url})))
		noError(s.t, errorOf(s.socket.WaitMirror(ctx, "m", api.WaitMirror{})))
		s.call(s.admin, "PATCH /v1/mirrors/m", api.ChangeMirror{DeleteAfterSeconds: new(86400.0)}, api.ReasonSocketOnly)
		m, err := s.socket.ChangeMirror(ctx, "m", api.ChangeMirror{DeleteAfterSeconds: new(0.0)})
		if err != nil || m.DeleteAfterSeconds != testDelay.Seconds() {
			s.t.Fatalf("%+v, %v", m, err)
		}
		noError(s.t, s.socket.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
		for _, want := range []int{1, 0} {
			time.Sleep(testDelay - 10*time.Second)
			if left, err := s.socket.Restorable(ctx, far.url); err != nil && api.CodeOf(err) != api.CodeNotFound || len(left) != want {
				s.t.Fatalf("the mirror has %+v (%v), want %d", left, err, want)
			}
		}
	})
}

func TestTokenCannotGetAroundTheDelay(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		s, ctx := newDelayedSite(w, 3), w.t.Context()
		for _, request := range []string{
			"POST /v1/cluster/tokens", "POST /v1/cluster/join", "POST /v1/buckets/repoint", "POST /v1/mirrors/m/switch", "POST /v1/restore",
			"POST /v1/config/import", "POST /v1/standby/handover", "POST /v1/standby/step", "POST /v1/volumes/v/snapshot-step", "PUT /v1/volumes/v/chunk",
		} {
			s.call(s.admin, request, nil, api.ReasonSocketOnly)
		}
		noError(s.t, errorOf(s.socket.PublishSite(ctx, api.PublishSite{})))
		time.Sleep(15 * time.Second)

		// This site has the bucket, but not the configuration key.
		other, url := w.newSite("b", siteOptions{bucket: s.options.bucket}), s.options.bucket.url
		n, token := other.nodes[0], other.newToken(api.CreateAccessToken{Name: "other", Role: api.RoleAdmin})
		n.wantReply(token, "POST /v1/restore", api.RestoreVolume{From: url, Volume: "v", Force: true}, api.ReasonSocketOnly)
		n.wantReply(token, "POST /v1/standby/promote", api.PromoteSite{Force: true, Rebuild: &api.RebuildSite{Standalone: true}}, api.ReasonSocketOnly)
		n.wantReply(token, "POST /v1/standby/follow", api.FollowSite{URL: url}, "")
		n.wantReply(token, "POST /v1/standby/promote", api.PromoteSite{Force: true}, api.ReasonSocketOnly)
		p, err := n.client.PromoteSite(ctx, api.PromoteSite{Force: true})
		if err != nil || !strings.Contains(strings.Join(p.Warnings, "\n"), "deletion_delay: 2m") {
			s.t.Errorf("%q, %v", p.Warnings, err)
		}
	})
}

// A node that was set up without the site's record would replace that record with its own settings.
func TestRebuildRefusesANodeWithoutTheSitesGuards(t *testing.T) {
	for lacking, refusal := range map[string]string{"delay": "deletion_delay: 2m", "authority": "certificate authority", "nothing": ""} {
		runWorld(t, 1, func(w *simWorld) {
			t, bucket, file := w.t, w.newBucket("first"), w.t.TempDir()+"/authority.key"
			authority, err := sitesetup.NewAuthority()
			noError(t, errors.Join(err, os.WriteFile(file, authority, 0o600)))
			newSite := func(name, lacking string) *worldSite {
				o := sharedKey
				o.bucket, o.configure = bucket, func(c *config.Config) {
					c.DeletionDelay, c.API.AuthorityKey = either(lacking == "delay", 0, testDelay), either(lacking == "authority", "", file)
				}
				return w.newSite(name, o)
			}
			lost := newSite("a", "nothing")
			worldDisk(lost.nodes[0], api.CreateVolume{}).mustFill('a')
			time.Sleep(time.Minute)
			lost.wipe()
			c := newSite("b", lacking).client()
			_, err = c.PromoteSite(t.Context(), api.PromoteSite{Rebuild: new(api.RebuildSite)})
			if refusal == "" {
				noError(t, err)
				return
			}
			wantRefusal(t, err, refusal)
			p, err := c.PromoteSite(t.Context(), api.PromoteSite{Rebuild: new(api.RebuildSite), Force: true})
			if err != nil || !strings.Contains(strings.Join(p.Warnings, "\n"), refusal) {
				t.Errorf("%q, %v", p.Warnings, err)
			}
		})
	}
}
