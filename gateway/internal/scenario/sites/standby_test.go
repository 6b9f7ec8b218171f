package sites

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/masterkey"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Time is simulated, so the limit counts rounds of requests.
func TestPromotionIsWarmAndQuick(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		volumes := 40
		if testtier.Long.On() {
			volumes = 200
		}
		active, standby := SimPair(t, volumes)
		standby.Link.Changes.Store(0)
		for i := range 3 * volumes {
			active.Holds(fmt.Sprint("v", i%volumes), 'a')
		}
		time.Sleep(time.Minute)
		active.Write("v0", 'b') // hot data that changes is fetched again
		time.Sleep(time.Minute)
		standby.Restart()
		time.Sleep(time.Minute)
		for _, v := range standby.StandbyStatus().Volumes {
			if v.State != "current" || v.HotBytes == 0 || v.CachedBytes == 0 {
				t.Fatalf("%+v", v)
			}
		}
		if n := standby.Link.Changes.Load(); n > 10 { // the probe of its own bucket, at the start
			t.Fatalf("the standby has made %d changes in the bucket", n)
		}
		NoError(t, active.Named("v0").Engine().CheckOwner(t.Context()))
		StopNode(t, active.Node)

		began, before, proofs := time.Now(), standby.Link.Requests.Load(), standby.Link.Target.Proofs.Load()
		p := standby.Promote()
		took, limit := time.Since(began), time.Second+time.Duration(volumes)*30*time.Millisecond
		time.Sleep(3 * time.Second)                                                 // the volumes open their epochs in the background
		sent, most := standby.Link.Requests.Load()-before, int64(40+(42+2)*volumes) // two read the working set
		proofs = standby.Link.Target.Proofs.Load() - proofs                         // volumes that are restored together share one
		t.Logf("%d volumes: %d requests, of which %d are proofs, served after %s", volumes, sent, proofs, took)
		if sent-proofs > most || proofs > int64(volumes/2) {
			t.Errorf("%d requests and %d proofs, want at most %d and %d", sent-proofs, proofs, most, volumes/2)
		}
		if took > limit || len(p.Volumes) != volumes || len(standby.Parts.Catalog.State().Targets[0].LUNs) != volumes {
			t.Errorf("after %s (limit %s): %+v", took, limit, p)
		}
		for i := range volumes {
			name := fmt.Sprint("v", i)
			standby.Holds(name, "ba"[min(i, 1)])
			if s := standby.Named(name).Engine().CacheStatus(); s.MissBytes > 0 {
				t.Errorf("volume %s: %+v", name, s)
			}
		}
	})
}

func TestIdleStandbyCostsTheSameForAnyVolumes(t *testing.T) {
	testtier.System.Only(t)
	Simulated(t, func(t *testing.T) {
		idle := func(sites ...*SimSite) (requests []int64) {
			time.Sleep(3 * time.Minute)
			for _, s := range sites {
				s.Link.Requests.Store(0)
			}
			time.Sleep(5 * time.Minute)
			for _, s := range sites {
				requests = append(requests, s.Link.Requests.Load())
			}
			return requests
		}
		oneActive, oneStandby := SimPair(t, 1)
		active, standby := SimPair(t, 20)
		alone := NewSimSite(t, objectstore.NewMem())
		CreateVolume(t, alone.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})
		got := idle(oneActive, active, oneStandby, standby, alone)
		t.Logf("requests in five minutes: %v", got)
		const probes, proofs = 5, 5 // once a minute, a site checks an idle bucket, and proves its conditional writes
		if max(got[0], got[1]) > 18+proofs || max(got[2], got[3]) > 37+probes+proofs || got[4] > probes+proofs {
			t.Errorf("requests of the active sites, the standbys, and a site without one: %v", got)
		}
	})
}

func TestStandbyShowsLossAndTrouble(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		active, standby := SimPair(t, 2)
		allow := active.Refuse("/log/")
		active.Write("v1", 'b')
		time.Sleep(20 * time.Second)
		s := standby.StandbyStatus()
		if v := s.Volumes; v[0].LossBytes != 0 || v[1].LossBytes < 8192 || v[1].LossSeconds < 15 || v[1].LossSeconds > 21 || s.Behind != "" || s.Unfenced != "" {
			t.Fatalf("with a write that is not uploaded: %+v", s)
		}
		allow()
		time.Sleep(30 * time.Second)
		if v := standby.StandbyStatus().Volumes[1]; v.LossBytes != 0 || v.LSN != uint64(active.Named("v1").Status().Watermarks.Acked.LSN) {
			t.Fatalf("after the upload: %+v", v)
		}

		allow = active.Refuse(volumelog.SitePrefix)
		time.Sleep(4 * time.Minute)
		for _, site := range []*SimSite{active, standby} {
			if ProblemOf(t, site.Node, api.ProblemStandbyBehind) == nil {
				t.Fatalf("no problem while nothing is published: %+v", site.StandbyStatus())
			}
		}
		allow()
		NoError(t, active.DeleteTarget(t.Context(), IQN))
		NoError(t, active.DeleteVolume(t.Context(), "v0", api.DeleteVolume{Purge: true}))
		time.Sleep(time.Minute)
		if s := standby.StandbyStatus(); s.Behind != "" || len(s.Volumes) != 1 || s.Targets != 0 || active.StandbyStatus().Behind != "" {
			t.Fatalf("after a deletion: %+v", s)
		}
	})
}

func TestWayBackKeepsDivergedWrites(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		first, second := SimPair(t, 2)
		WantCode(t, first.Follow(false), api.CodeConflict, "handover")
		allow := first.Refuse("/")
		first.Write("v1", 'x')
		second.Promote()
		second.Write("v0", 'b')
		allow()
		time.Sleep(2 * time.Minute)
		if ProblemOf(t, first.Node, api.ProblemSiteTakenOver) == nil || first.Named("v0").Status().State != cache.StateFenced {
			t.Fatalf("the former site has not noticed: %+v", first.StandbyStatus())
		}
		if h, _ := first.Health(t.Context()); len(h.Problems) != 1 || !strings.Contains(h.Problems[0].Summary, "v0") || len(h.Problems[0].Volumes) != 2 {
			t.Errorf("want one problem that names both volumes: %+v", h.Problems)
		}
		for _, e := range first.Parts.Events.All() {
			if e.Type == "volume_fenced" && !strings.HasPrefix(e.Text, "another site has taken over volume v") {
				t.Errorf("event %q does not name its volume", e.Text)
			}
		}
		WantCode(t, ErrorOf(first.PromoteSite(t.Context(), api.PromoteSite{})), api.CodeConflict, "another site")
		WantCode(t, ErrorOf(first.PublishSite(t.Context(), api.PublishSite{})), api.CodeConflict, "another site")
		WantCode(t, ErrorOf(first.HandOverSite(t.Context(), api.HandOverSite{})), api.CodeConflict, "nothing was handed over")
		WantCode(t, first.Follow(false), api.CodeConflict, "volume v1 have diverged")
		if state := first.Parts.Catalog.State(); len(state.Volumes) != 2 || len(state.Targets) != 1 {
			t.Fatalf("a refused command has changed the site: %+v", state)
		}

		NoError(t, first.Follow(true))
		dir := filepath.Join(first.Parts.Cfg.DataDir, "superseded")
		if saved, err := first.Machine.Disk.ReadDir(dir); len(saved) != 1 {
			t.Fatalf("saved writes: %v, %v", saved, err)
		} else if data, _ := vfs.ReadFile(first.Machine.Disk, filepath.Join(dir, saved[0].Name, "data"), 1<<20); !bytes.Equal(data, bytes.Repeat([]byte{'x'}, 8192)) {
			t.Fatalf("the saved write is %.8q", data)
		}
		NoError(t, ErrorOf(second.HandOverSite(t.Context(), api.HandOverSite{})))
		first.Promote()
		first.Holds("v0", 'b')
		first.Holds("v1", 'a')
	})
}

// Each command is cut off before each of its puts in turn. The site restarts, and repeats it.
func TestSwitchOverSurvivesInterruptions(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		from, to := SimPair(t, 2)
		interrupt := func(s *SimSite, after int64, command func(context.Context) error) (interrupted bool) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var puts atomic.Int64
			s.Link.BeforePut(func(string) error {
				if puts.Add(1) > after {
					cancel()
					return objectstore.ErrTransient
				}
				return nil
			})
			_ = command(ctx) // the repetition must succeed
			if interrupted = ctx.Err() != nil; interrupted {
				StopNode(t, s.Node)
			}
			if s.Link.Heal(); interrupted {
				s.Restart()
			}
			NoError(t, command(t.Context()))
			return interrupted
		}
		stride := int64(3)
		if testtier.Long.On() {
			stride = 1
		}
		for step, more := int64(0), true; more; step += stride {
			content := byte('b' + step)
			from.Write("v0", content)
			from.Write("v1", content)
			more = interrupt(from, step, func(ctx context.Context) error { return ErrorOf(from.HandOverSite(ctx, api.HandOverSite{})) })
			more = interrupt(to, step, func(ctx context.Context) error { return ErrorOf(to.PromoteSite(ctx, api.PromoteSite{})) }) || more
			to.Holds("v0", content)
			to.Holds("v1", content)
			if old, now := from.Parts.Catalog.State(), to.Parts.Catalog.State(); len(old.Volumes)+len(old.Targets) != 0 || len(now.Targets[0].LUNs) != 2 || to.StandbyStatus().Role != "publishing" {
				t.Fatalf("step %d: %+v\n%+v", step, old, now)
			}
			from, to = to, from
		}
	})
}

func TestHandoverIsCancelled(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		active, standby := SimPair(t, 2)
		ctx, brief := t.Context(), api.HandOverSite{TimeoutSeconds: 5}
		allow := active.Refuse("/log/")
		active.Write("v0", 'b')
		WantCode(t, ErrorOf(active.HandOverSite(ctx, brief)), api.CodeTimeout, "nothing was handed over")
		active.Holds("v0", 'b')
		allow()
		time.Sleep(time.Minute)

		active.Link.BeforePut(func(key string) error { // once the volumes are gone
			if strings.Contains(key, "config") && len(active.Parts.Catalog.State().Volumes) == 0 {
				return objectstore.ErrTransient
			}
			return nil
		})
		WantCode(t, ErrorOf(active.HandOverSite(ctx, brief)), api.CodeUnavailable, "unfinished")
		allow()
		WantCode(t, ErrorOf(standby.PromoteSite(ctx, api.PromoteSite{})), api.CodeConflict, "--force")
		WantCode(t, active.StopStandby(ctx), api.CodeConflict, "unfinished")
		if p := active.Promote(); p.Targets != 1 {
			t.Fatalf("%+v", p)
		}
		active.Holds("v0", 'b')
		if s := standby.StandbyStatus(); s.Unfenced != "" || s.HandedOver {
			t.Fatalf("%+v", s)
		}
	})
}

func TestOneOfTwoStandbysWins(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		active, one := SimPair(t, 3)
		two := NewSimSite(t, active.Link.Bucket)
		NoError(t, two.Follow(false))
		StopNode(t, active.Node)
		errs := make(chan error, 2)
		for _, s := range []*SimSite{one, two} {
			go func() { errs <- ErrorOf(s.PromoteSite(t.Context(), api.PromoteSite{})) }()
		}
		if first, second := <-errs, <-errs; (first == nil) == (second == nil) {
			t.Fatalf("the promotions returned %v and %v", first, second)
		}
		counts := []int{len(one.Parts.Catalog.State().Volumes), len(two.Parts.Catalog.State().Volumes)}
		if slices.Sort(counts); !slices.Equal(counts, []int{0, 3}) {
			t.Fatalf("the sites have %v volumes", counts)
		}
	})
}

func TestPromotionGoesOnPastADamagedVolume(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		active, standby := SimPair(t, 2)
		ctx, bucket := t.Context(), active.Link.Bucket
		NoError(t, standby.StopStandby(ctx))
		for _, b := range []byte("bc") {
			active.Write("v1", b)
			NoError(t, active.Drain(ctx))
		}
		key := volumelog.LogKey(active.Named("v1").ID, volumelog.Position{Epoch: 1, Seq: 2})
		StopNode(t, active.Node)
		body, err := bucket.Get(ctx, key, 1<<20)
		NoError(t, err)
		NoError(t, bucket.Delete(ctx, key))
		NoError(t, standby.Follow(false))
		time.Sleep(2 * time.Minute)
		if s := standby.StandbyStatus(); s.Volumes[1].State != "failing" || !strings.Contains(s.Behind, "volume v1") {
			t.Fatalf("%+v", s)
		}
		if p, err := standby.PromoteSite(ctx, api.PromoteSite{}); err != nil || p.Failed != 1 || standby.StandbyStatus().Role != "promoting" {
			t.Fatalf("%+v, %v", p, err)
		}
		standby.Holds("v0", 'a')
		NoError(t, bucket.PutIfAbsent(ctx, key, body))
		standby.Promote()
		standby.Holds("v1", 'c')
		if luns := standby.Parts.Catalog.State().Targets[0].LUNs; len(luns) != 2 {
			t.Fatalf("%+v", luns)
		}
	})
}

// The standby is a node or a cluster. Initiators use the same secrets at both sites.
func TestSwitchOverAndBack(t *testing.T) {
	testtier.SlowUnderRace(t)
	OnEachPlatform(t, func(second *Platform) {
		t, ctx := second.T, second.Context()
		first := NewPlatform(t, StartNode(t, WithMasterKey(t, NodeConfig(t))))
		url := first.Nodes[0].Parts.Cfg.Bucket.URL
		WantCode(t, ErrorOf(second.First.FollowSite(ctx, api.FollowSite{URL: url})), api.CodeNotFound, "standby publish")
		names := []string{"a", "b", "c", "d"}
		for _, name := range append(names, "old") {
			first.Create(name)
			first.Fill(name, 1)
		}
		first.Ok(first.First.DeleteVolume(ctx, "old", PurgeAfter(time.Hour)))
		first.Ok(ErrorOf(first.First.ProtectVolume(ctx, "a")))
		first.Ok(ErrorOf(first.First.CreateSnapshot(ctx, "a", api.CreateSnapshot{Name: "s"})))
		attached := first.Attach("a", HostA)
		first.Ok(first.First.Drain(ctx))
		Until(t, "a volume is hot", func() bool {
			first.Holds("d", 1)
			lines, _ := first.Nodes[0].VolumeByID(uuid.MustParse(first.Describe("d").UUID)).Engine().HotLines(0)
			return len(lines) == 2
		})
		first.Ok(ErrorOf(first.First.PublishSite(ctx, api.PublishSite{})))
		second.Fails(api.ReasonKeyMissing, ErrorOf(second.First.FollowSite(ctx, api.FollowSite{URL: url})))
		for _, n := range second.Nodes {
			key, err := masterkey.Read(ctx, first.Nodes[0].Parts.Cfg.Encryption)
			second.Ok(err)
			n.Parts.Keys.Set(key...)
		}
		second.Ok(ErrorOf(second.First.FollowSite(ctx, api.FollowSite{URL: url})))
		Until(t, "the standby has every volume", func() bool {
			s, _ := second.Last.Standby(ctx)
			return len(s.Volumes) == 5 && !slices.ContainsFunc(s.Volumes, func(v api.StandbyVolume) bool { return v.State != "current" })
		})

		from, to := first, second
		for round := range byte(2) {
			node := from.Nodes[0]
			lun := from.Open(LoginOptions(attached, node.Parts.Front.Addresses()[0]), attached.LUN)
			from.Ok(lun.Write(ctx, 0, Filled(2+round), false))
			from.Fails(api.ReasonTargetInUse, ErrorOf(from.Last.HandOverSite(ctx, api.HandOverSite{})))
			from.Ok(ErrorOf(from.Last.HandOverSite(ctx, api.HandOverSite{Force: true})))
			if lun.Write(ctx, 0, Filled(9), false) == nil {
				t.Fatal("a write succeeded after the handover")
			}
			p, err := to.First.PromoteSite(ctx, api.PromoteSite{})
			if err != nil || !p.Lossless || p.Failed > 0 || len(p.Volumes) != 5 {
				t.Fatalf("%+v, %v", p, err)
			}
			got := Filled(0)
			lun = to.Open(LoginOptions(attached, to.Nodes[0].Parts.Front.Addresses()[0]), attached.LUN)
			if to.Ok(lun.Read(ctx, 0, got)); !bytes.Equal(got, Filled(2+round)) {
				t.Fatalf("round %d: the volume holds %x", round, got[0])
			}
			lun.Session().Kill()
			if to.Holds("d", 1); round == 0 && to.Describe("d").Cache.MissBytes > 0 {
				t.Errorf("the promoted volume was not warm: %+v", to.Describe("d").Cache)
			}
			to.Ok(ErrorOf(to.Last.Snapshot(ctx, "a", "s")))
			if v := to.Describe("a"); !v.Protected || !slices.Equal(to.Names(api.VolumeFilter{}), names) {
				t.Fatalf("%+v; volumes %q", v, to.Names(api.VolumeFilter{}))
			}
			from, to = to, from
		}
		_ = filepath.WalkDir(strings.TrimPrefix(url, "file://")+"/site", func(path string, _ os.DirEntry, _ error) error {
			if text, _ := os.ReadFile(path); strings.Contains(path, "config") && len(text) > 0 && !bytes.Contains(text, []byte(`"master_key"`)) {
				t.Errorf("%s is not encrypted", path)
			}
			return nil
		})
	})
}

func TestPromotionWarnsOfARunningSite(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		for _, running := range []bool{true, false} {
			active, standby := SimPair(t, 1)
			if !running {
				StopNode(t, active.Node)
			}
			time.Sleep(170 * time.Second)
			if p := standby.Promote(); strings.Contains(strings.Join(p.Warnings, " "), "may still be running") != running {
				t.Errorf("running: %v, warnings: %q", running, p.Warnings)
			}
		}
	})
}
