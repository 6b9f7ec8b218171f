package volumes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

const snapshotsOfV = " /v1/volumes/v/snapshots"

func TestRotationRaisesNoAlarm(t *testing.T) {
	OnDelayedSites(t, func(s *DelayedSite) {
		t, ctx := s.T, s.T.Context()
		NoError(t, ErrorOf(s.Socket.AddMirror(ctx, api.AddMirror{Name: "m", URL: s.W.NewBucket("second").URL})))
		NoError(t, ErrorOf(s.Socket.WaitMirror(ctx, "m", api.WaitMirror{})))
		NoError(t, ErrorOf(s.Socket.ProtectVolume(ctx, "v")))
		tokens := map[string]string{
			"backup": s.NewToken(api.CreateAccessToken{Name: "backup", Role: api.RoleOperator}),
			"group":  s.NewToken(api.CreateAccessToken{Name: "group", Role: api.RoleOperator}),
			"driver": s.NewToken(api.CreateAccessToken{Name: "driver", Role: api.RoleOperator, Scope: api.Scope{Prefix: "v"}}),
			"frozen": s.NewToken(api.CreateAccessToken{Name: "frozen", Role: api.RoleSnapshotter, Scope: api.Scope{Prefix: "v"}}),
		}
		quietFor := func(d time.Duration) {
			t.Helper()
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
				if h, err := s.Socket.Health(ctx); err != nil || h.Verdict != api.SeverityOK {
					t.Fatalf("%+v, %v", h, err)
				}
			}
		}
		for night := range 3 {
			for name, token := range tokens {
				if snapshot := fmt.Sprint(name, "-", night); name == "group" {
					s.Call(token, "POST /v1/group-snapshots", api.CreateGroupSnapshot{Volumes: []string{"v"}, Name: snapshot, Labels: api.Labels{"a": "b"}}, "")
				} else {
					s.Call(token, "POST"+snapshotsOfV, api.CreateSnapshot{Name: snapshot}, "")
				}
				if night > 0 {
					s.Call(token, fmt.Sprint("DELETE", snapshotsOfV, "/", name, "-", night-1), nil, "")
				}
			}
			if night == 0 {
				s.Restart()
			}
			quietFor(5 * time.Second)
		}
		s.WantTrash("v.backup-0", "v.backup-1", "v.driver-0", "v.driver-1", "v.frozen-0", "v.frozen-1", "v.group-0", "v.group-1")
		wantTrashApart(s, 8)

		// The balancer moves entries, and each new owner counts a delay this short from its start.
		left := trashEpochs(s)
		for round := 0; round < 8 && len(left) > 0; round++ {
			before := left
			quietFor(DeletionDelay + 15*time.Second)
			left = trashEpochs(s)
			for name, epoch := range left {
				if epoch == before[name] {
					t.Fatalf("%s has had one owner for the whole delay, and is still in the trash", name)
				}
			}
		}
		s.WantTrash()
		if o, err := s.Socket.Overview(ctx); err != nil || o.Trash != nil {
			t.Errorf("the empty trash is %+v, %v", o.Trash, err)
		}
		if infos := s.Nodes[0].Gateway().Parts.Catalog.State().SnapshotInfos; len(infos) != 2 {
			t.Errorf("only two snapshots need a record: %+v", infos)
		}
	})
}

// trashEpochs returns the epoch of each entry of the trash. A change of owner raises it.
func trashEpochs(s *DelayedSite) map[string]uint64 {
	all, err := s.Socket.ListVolumes(s.T.Context(), api.VolumeFilter{Deleted: api.DeletedOnly})
	NoError(s.T, err)
	epochs := map[string]uint64{}
	for _, v := range all {
		epochs[v.Trash.Name] = v.Epoch
	}
	return epochs
}

// wantTrashApart checks that each report tells the entries of the trash from the only volume.
func wantTrashApart(s *DelayedSite, entries int) {
	t, ctx := s.T, s.T.Context()
	o, err := s.Socket.Overview(ctx)
	NoError(t, err)
	cost, err := s.Socket.Cost(ctx)
	NoError(t, err)
	mirrors, err := s.Socket.Mirrors(ctx)
	NoError(t, err)
	snapshots, err := s.Socket.Snapshots(ctx, "v")
	NoError(t, err)
	served := 0
	for _, n := range o.Nodes {
		served += n.Owns - n.OwnsTrash
		if n.Copies-n.CopiesTrash != 1 || n.Status.Trash.Entries != entries {
			t.Errorf("node %+v has the trash %+v", n.ClusterNode, n.Status.Trash)
		}
	}
	for what, n := range map[string]int{
		"overview": o.Trash.Entries, "cost": cost.Trash.Entries, "mirror": mirrors[0].Trashed, "clones": s.Volume("v").Snapshots.TrashedClones,
		"costs":     len(Those(cost.Volumes, func(v api.VolumeCost) bool { return v.Trashed })),
		"snapshots": len(Those(snapshots, func(x api.Snapshot) bool { return x.Trashed })),
	} {
		if n != entries {
			t.Errorf("%s: %d entries, want %d", what, n, entries)
		}
	}
	if served != 1 || o.Trash.NextPurge == nil || strings.Contains(fmt.Sprint(cost.Notes), ".deleted-") {
		t.Errorf("%d volumes are served; the trash is %+v; the notes are %q", served, o.Trash, cost.Notes)
	}
	wantNoTrashInEvents(t, s.Socket)
}

func TestFailoverOnlyCountsTheTrash(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := NewDelayedSite(w, 3)
		for range 6 {
			s.Call(s.Admin, "POST"+snapshotsOfV, api.CreateSnapshot{Name: "s"}, "")
			s.Call(s.Admin, "DELETE"+snapshotsOfV+"/s", nil, "")
		}
		time.Sleep(5 * time.Second)
		s.Owner().Crash()
		time.Sleep(20 * time.Second)
		n := Those(s.Nodes, (*SimNode).Running)[0]
		p := ProblemOf(w.T, n.Gateway(), api.ProblemNodeDown)
		if !strings.HasSuffix(p.Summary, "of volume v (and 6 entries in the trash).") || !slices.Equal(p.LiveVolumes(), []string{"v"}) || len(p.Volumes) != 7 {
			w.T.Errorf("%+v", p)
		}
		wantNoTrashInEvents(w.T, n.Client)
	})
}

func wantNoTrashInEvents(t *testing.T, c *api.Client) {
	events, err := c.ClusterEvents(t.Context(), "")
	NoError(t, err)
	for _, e := range events.Items {
		if strings.Contains(e.Volume+e.Text, ".deleted-") {
			t.Errorf("an event names an entry of the trash: %+v", e)
		}
	}
}

func TestOnlyATokensOwnSnapshotsGoUnannounced(t *testing.T) {
	OnDelayedSites(t, func(s *DelayedSite) {
		t, ctx := s.T, s.T.Context()
		backup := s.NewToken(api.CreateAccessToken{Name: "backup", Role: api.RoleOperator})
		deletes := func(token, by, snapshot string) {
			t.Helper()
			s.Call(token, "DELETE"+snapshotsOfV+"/"+snapshot, nil, "")
			s.WantLifted(fmt.Sprintf("%s deleted snapshot %q of v (deadline", by, snapshot))
		}

		// Neither repeating the request, labelling it nor a newer snapshot makes it the token's.
		NoError(t, ErrorOf(s.Socket.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "manual"})))
		s.Call(backup, "POST"+snapshotsOfV+"?idempotent=true", api.CreateSnapshot{Name: "manual", Labels: &api.Labels{"a": "b"}}, "")
		s.Call(backup, "POST /v1/group-snapshots?idempotent=true", api.CreateGroupSnapshot{Volumes: []string{"v"}, Name: "manual"}, "")
		for _, name := range []string{"other", "reused", "retained", "inherited", "renewed"} {
			s.Call(backup, "POST"+snapshotsOfV, api.CreateSnapshot{Name: name}, "")
		}
		deletes(backup, "backup", "manual")
		deletes(s.Admin, "admin", "other")

		NoError(t, s.Socket.DeleteSnapshot(ctx, "v", "reused"))
		NoError(t, ErrorOf(s.Socket.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "reused"})))
		deletes(backup, "backup", "reused")

		NoError(t, ErrorOf(s.Socket.ChangeSnapshot(ctx, "v", "retained", api.ChangeSnapshot{Retain: new(true)})))
		deletes(backup, "backup", "retained")

		s.Call(backup, "DELETE"+snapshotsOfV+"/none?idempotent=true", nil, "")
		s.WantLifted("")

		// A token that is replaced on a node keeps its snapshots. An admin token cannot gain them unannounced.
		NoError(t, s.Socket.RevokeAccessToken(ctx, "backup"))
		backup = s.NewToken(api.CreateAccessToken{Name: "backup", Role: api.RoleOperator})
		s.Call(backup, "DELETE"+snapshotsOfV+"/renewed", nil, "")
		s.Call(s.Admin, "DELETE /v1/tokens/backup", nil, "")
		s.Call(s.Admin, "POST /v1/tokens", api.CreateAccessToken{Name: "alice", Role: api.RoleOperator}, "")
		s.Call(s.Admin, "POST /v1/tokens", api.CreateAccessToken{Name: "reader", Role: api.RoleViewer, Scope: api.Scope{Prefix: "v"}}, "")
		s.WantLifted("")
		s.Call(s.Admin, "POST /v1/tokens", api.CreateAccessToken{Name: "backup", Role: api.RoleOperator}, "")
		s.WantLifted(`admin created the token "backup", which inherits`)
		s.Call(s.Admin, "POST /v1/tokens", api.CreateAccessToken{Name: "driver", Role: api.RoleOperator, Scope: api.Scope{Prefix: "v"}}, "")
		s.WantLifted(`admin created the scoped token "driver"`)
	})
}

func TestATokensSnapshotsAreNotRecordedBelowLevel8(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 1, Level: 7, Configure: func(c *config.Config) { c.DeletionDelay = DeletionDelay }})
		s := &DelayedSite{WorldSite: site, T: w.T, Socket: site.Client()}
		WorldDisk(site.Nodes[0], api.CreateVolume{})
		backup := s.NewToken(api.CreateAccessToken{Name: "backup", Role: api.RoleOperator})
		s.Call(backup, "POST"+snapshotsOfV, api.CreateSnapshot{Name: "s"}, "")
		if infos := s.Nodes[0].Gateway().Parts.Catalog.State().SnapshotInfos; len(infos) > 0 {
			w.T.Errorf("stored %+v", infos)
		}
		s.Call(backup, "DELETE"+snapshotsOfV+"/s", nil, "")
		s.WantLifted(`backup deleted snapshot "s"`)
	})
}

func TestRotationStaysQuietAfterARebuild(t *testing.T) {
	o := SharedKey
	o.Configure = func(c *config.Config) { c.DeletionDelay = time.Hour }
	RunLoneSite(t, o, func(t *testing.T, p *SitePair) {
		backup := p.A.NewToken(api.CreateAccessToken{Name: "backup", Role: api.RoleOperator})
		for _, name := range []string{"old", "new"} {
			p.A.Nodes[0].WantReply(backup, "POST"+snapshotsOfV, api.CreateSnapshot{Name: name}, "")
		}
		p.A.Nodes[0].WantReply(backup, "DELETE"+snapshotsOfV+"/old", nil, "")
		NoError(t, ErrorOf(p.A.Client().WaitSnapshot(t.Context(), "v", "new")))
		time.Sleep(2 * RecordDelay)
		if drill := p.DrillBucket(p.Bucket.Raw()); len(drill.Obstacles) > 0 || len(drill.Volumes) != 2 || drill.Volumes[0].Trashed || !drill.Volumes[1].Trashed {
			t.Errorf("the drill: %+v", drill)
		}
		p.A.Crash()
		out, err := p.Rebuild(p.B, api.RebuildSite{}, true)
		if got := out.DescribeVolumes(); err != nil || got != "1 volume (and 1 entry in the trash)" {
			t.Fatalf("rebuilt %s: %v", got, err)
		}
		h, err := p.B.Client().Health(t.Context())
		NoError(t, err)
		for _, problem := range h.Problems {
			out.Warnings = append(out.Warnings, problem.Summary)
		}
		if text := fmt.Sprint(out.Warnings); strings.Contains(text, ".deleted-") || !strings.Contains(text, "The purge of 1 entry in the trash") {
			t.Errorf("the rebuild reports %s", text)
		}
		p.B.Nodes[0].WantReply(backup, "DELETE"+snapshotsOfV+"/new", nil, "")
		(&DelayedSite{WorldSite: p.B, T: t, Socket: p.B.Client()}).WantLifted("")
	})
}

func TestDeletingAnImportsSnapshotRaisesNoAlarm(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := newPassSite(w, SiteOptions{Configure: func(c *config.Config) { c.DeletionDelay = DeletionDelay }}, 1)
		snapshot, delayed := s.mustPass().Import.Snapshot, &DelayedSite{WorldSite: s.WorldSite, T: s.t, Socket: s.via}
		delayed.Call(s.NewToken(api.CreateAccessToken{Name: "mover", Role: api.RoleOperator}), "DELETE"+snapshotsOfV+"/"+snapshot, nil, "")
		delayed.WantTrash("v." + snapshot)
		delayed.WantLifted("")
	})
}
