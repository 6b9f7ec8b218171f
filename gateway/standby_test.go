package gateway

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
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/masterkey"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func withMasterKey(t *testing.T, c config.Config) config.Config {
	c.Encryption.KeyFile = filepath.Join(t.TempDir(), "key")
	noError(t, os.WriteFile(c.Encryption.KeyFile, []byte(strings.Repeat("1", 64)), 0o600))
	return c
}

// simPair returns an active site with volumes v0, v1, ... that hold 'a', and its standby.
func simPair(t *testing.T, volumes int) (active, standby *simSite) {
	bucket := objectstore.NewMem()
	active, standby = newSimSite(t, bucket), newSimSite(t, bucket)
	for i := range volumes {
		name := fmt.Sprint("v", i)
		createVolume(t, active.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20, BlockSize: 4096, Target: iqn})
		active.write(name, 'a')
	}
	noError(t, active.Drain(t.Context()))
	noError(t, errorOf(active.PublishSite(t.Context(), api.PublishSite{})))
	noError(t, standby.follow(false))
	return active, standby
}

func (s *simSite) follow(setAside bool) error {
	return errorOf(s.FollowSite(s.t.Context(), api.FollowSite{URL: s.link.url, SetAside: setAside}))
}

func (s *simSite) named(name string) *volume.Volume {
	s.t.Helper()
	state := s.catalog.State()
	if state.Volume(name) == nil {
		s.t.Fatalf("the site has no volume %s", name)
	}
	return s.volume(state.Volume(name).ID)
}

func (s *simSite) write(name string, b byte) {
	writeBlocks(s.t, s.named(name).Medium(), 0, bytes.Repeat([]byte{b}, 8192))
}

func (s *simSite) holds(name string, b byte) {
	s.t.Helper()
	if got := readBlocks(s.t, s.named(name).Medium(), 0, 2); !bytes.Equal(got, bytes.Repeat([]byte{b}, 8192)) {
		s.t.Fatalf("volume %s holds %.8q, want %c", name, got, b)
	}
}

func (s *simSite) status() api.Standby {
	status, err := s.Standby(s.t.Context())
	noError(s.t, err)
	return status
}

func (s *simSite) promote() api.Promoted {
	s.t.Helper()
	p, err := s.PromoteSite(s.t.Context(), api.PromoteSite{})
	if err != nil || p.Failed > 0 {
		s.t.Fatalf("promotion: %+v, %v", p, err)
	}
	return p
}

// refuse fails the puts of keys that contain part.
func (s *simSite) refuse(part string) (allow func()) {
	s.link.beforePut(func(key string) error {
		if strings.Contains(key, part) {
			return objectstore.ErrTransient
		}
		return nil
	})
	return func() { s.link.heal() }
}

func simulated(t *testing.T, test func(t *testing.T)) {
	t.Parallel()
	synctest.Test(t, test)
}

// Time is simulated, so the limit counts rounds of requests.
func TestPromotionIsWarmAndQuick(t *testing.T) {
	simulated(t, func(t *testing.T) {
		volumes := 40
		if testtier.Long.On() {
			volumes = 200
		}
		active, standby := simPair(t, volumes)
		standby.link.changes.Store(0)
		for i := range 3 * volumes {
			active.holds(fmt.Sprint("v", i%volumes), 'a')
		}
		time.Sleep(time.Minute)
		active.write("v0", 'b') // hot data that changes is fetched again
		time.Sleep(time.Minute)
		standby.restart()
		time.Sleep(time.Minute)
		for _, v := range standby.status().Volumes {
			if v.State != "current" || v.HotBytes == 0 || v.CachedBytes == 0 {
				t.Fatalf("%+v", v)
			}
		}
		if n := standby.link.changes.Load(); n > 10 { // the probe of its own bucket, at the start
			t.Fatalf("the standby has made %d changes in the bucket", n)
		}
		noError(t, active.named("v0").Engine().CheckOwner(t.Context()))
		stopNode(t, active.Node)

		began, before := time.Now(), standby.link.requests.Load()
		p := standby.promote()
		took, limit := time.Since(began), time.Second+time.Duration(volumes)*30*time.Millisecond
		time.Sleep(3 * time.Second)                                                 // the volumes open their epochs in the background
		sent, most := standby.link.requests.Load()-before, int64(40+(42+2)*volumes) // two read the working set
		t.Logf("%d volumes: %d requests, served after %s", volumes, sent, took)
		if sent > most {
			t.Errorf("%d requests, want at most %d", sent, most)
		}
		if took > limit || len(p.Volumes) != volumes || len(standby.catalog.State().Targets[0].LUNs) != volumes {
			t.Errorf("after %s (limit %s): %+v", took, limit, p)
		}
		for i := range volumes {
			name := fmt.Sprint("v", i)
			standby.holds(name, "ba"[min(i, 1)])
			if s := standby.named(name).Engine().CacheStatus(); s.MissBytes > 0 {
				t.Errorf("volume %s: %+v", name, s)
			}
		}
	})
}

func TestIdleStandbyCostsTheSameForAnyVolumes(t *testing.T) {
	testtier.System.Only(t)
	simulated(t, func(t *testing.T) {
		idle := func(sites ...*simSite) (requests []int64) {
			time.Sleep(3 * time.Minute)
			for _, s := range sites {
				s.link.requests.Store(0)
			}
			time.Sleep(5 * time.Minute)
			for _, s := range sites {
				requests = append(requests, s.link.requests.Load())
			}
			return requests
		}
		oneActive, oneStandby := simPair(t, 1)
		active, standby := simPair(t, 20)
		alone := newSimSite(t, objectstore.NewMem())
		createVolume(t, alone.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})
		got := idle(oneActive, active, oneStandby, standby, alone)
		t.Logf("requests in five minutes: %v", got)
		const probes = 5 // every node checks an idle bucket once a minute
		if max(got[0], got[1]) > 18 || max(got[2], got[3]) > 37+probes || got[4] > probes {
			t.Errorf("requests of the active sites, the standbys, and a site without one: %v", got)
		}
	})
}

func TestStandbyShowsLossAndTrouble(t *testing.T) {
	simulated(t, func(t *testing.T) {
		active, standby := simPair(t, 2)
		allow := active.refuse("/log/")
		active.write("v1", 'b')
		time.Sleep(20 * time.Second)
		s := standby.status()
		if v := s.Volumes; v[0].LossBytes != 0 || v[1].LossBytes < 8192 || v[1].LossSeconds < 15 || v[1].LossSeconds > 21 || s.Behind != "" || s.Unfenced != "" {
			t.Fatalf("with a write that is not uploaded: %+v", s)
		}
		allow()
		time.Sleep(30 * time.Second)
		if v := standby.status().Volumes[1]; v.LossBytes != 0 || v.LSN != uint64(active.named("v1").Status().Watermarks.Acked.LSN) {
			t.Fatalf("after the upload: %+v", v)
		}

		allow = active.refuse(volumelog.SitePrefix)
		time.Sleep(4 * time.Minute)
		for _, site := range []*simSite{active, standby} {
			if problemOf(t, site.Node, api.ProblemStandbyBehind) == nil {
				t.Fatalf("no problem while nothing is published: %+v", site.status())
			}
		}
		allow()
		noError(t, active.DeleteTarget(t.Context(), iqn))
		noError(t, active.DeleteVolume(t.Context(), "v0", api.DeleteVolume{Purge: true}))
		time.Sleep(time.Minute)
		if s := standby.status(); s.Behind != "" || len(s.Volumes) != 1 || s.Targets != 0 || active.status().Behind != "" {
			t.Fatalf("after a deletion: %+v", s)
		}
	})
}

func TestWayBackKeepsDivergedWrites(t *testing.T) {
	simulated(t, func(t *testing.T) {
		first, second := simPair(t, 2)
		wantCode(t, first.follow(false), api.CodeConflict, "handover")
		allow := first.refuse("/")
		first.write("v1", 'x')
		second.promote()
		second.write("v0", 'b')
		allow()
		time.Sleep(2 * time.Minute)
		if problemOf(t, first.Node, api.ProblemSiteTakenOver) == nil || first.named("v0").Status().State != cache.StateFenced {
			t.Fatalf("the former site has not noticed: %+v", first.status())
		}
		if h, _ := first.Health(t.Context()); len(h.Problems) != 1 || !strings.Contains(h.Problems[0].Summary, "v0") || len(h.Problems[0].Volumes) != 2 {
			t.Errorf("want one problem that names both volumes: %+v", h.Problems)
		}
		for _, e := range first.events.All() {
			if e.Type == "volume_fenced" && !strings.HasPrefix(e.Text, "another site has taken over volume v") {
				t.Errorf("event %q does not name its volume", e.Text)
			}
		}
		wantCode(t, errorOf(first.PromoteSite(t.Context(), api.PromoteSite{})), api.CodeConflict, "another site")
		wantCode(t, errorOf(first.PublishSite(t.Context(), api.PublishSite{})), api.CodeConflict, "another site")
		wantCode(t, errorOf(first.HandOverSite(t.Context(), api.HandOverSite{})), api.CodeConflict, "nothing was handed over")
		wantCode(t, first.follow(false), api.CodeConflict, "volume v1 have diverged")
		if state := first.catalog.State(); len(state.Volumes) != 2 || len(state.Targets) != 1 {
			t.Fatalf("a refused command has changed the site: %+v", state)
		}

		noError(t, first.follow(true))
		dir := filepath.Join(first.cfg.DataDir, "superseded")
		if saved, err := first.node.disk.ReadDir(dir); len(saved) != 1 {
			t.Fatalf("saved writes: %v, %v", saved, err)
		} else if data, _ := vfs.ReadFile(first.node.disk, filepath.Join(dir, saved[0].Name, "data"), 1<<20); !bytes.Equal(data, bytes.Repeat([]byte{'x'}, 8192)) {
			t.Fatalf("the saved write is %.8q", data)
		}
		noError(t, errorOf(second.HandOverSite(t.Context(), api.HandOverSite{})))
		first.promote()
		first.holds("v0", 'b')
		first.holds("v1", 'a')
	})
}

// Each command is cut off before each of its puts in turn. The site restarts, and repeats it.
func TestSwitchOverSurvivesInterruptions(t *testing.T) {
	simulated(t, func(t *testing.T) {
		from, to := simPair(t, 2)
		interrupt := func(s *simSite, after int64, command func(context.Context) error) (interrupted bool) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var puts atomic.Int64
			s.link.beforePut(func(string) error {
				if puts.Add(1) > after {
					cancel()
					return objectstore.ErrTransient
				}
				return nil
			})
			_ = command(ctx) // the repetition must succeed
			if interrupted = ctx.Err() != nil; interrupted {
				stopNode(t, s.Node)
			}
			if s.link.heal(); interrupted {
				s.restart()
			}
			noError(t, command(t.Context()))
			return interrupted
		}
		stride := int64(3)
		if testtier.Long.On() {
			stride = 1
		}
		for step, more := int64(0), true; more; step += stride {
			content := byte('b' + step)
			from.write("v0", content)
			from.write("v1", content)
			more = interrupt(from, step, func(ctx context.Context) error { return errorOf(from.HandOverSite(ctx, api.HandOverSite{})) })
			more = interrupt(to, step, func(ctx context.Context) error { return errorOf(to.PromoteSite(ctx, api.PromoteSite{})) }) || more
			to.holds("v0", content)
			to.holds("v1", content)
			if old, now := from.catalog.State(), to.catalog.State(); len(old.Volumes)+len(old.Targets) != 0 || len(now.Targets[0].LUNs) != 2 || to.status().Role != "publishing" {
				t.Fatalf("step %d: %+v\n%+v", step, old, now)
			}
			from, to = to, from
		}
	})
}

func TestHandoverIsCancelled(t *testing.T) {
	simulated(t, func(t *testing.T) {
		active, standby := simPair(t, 2)
		ctx, brief := t.Context(), api.HandOverSite{TimeoutSeconds: 5}
		allow := active.refuse("/log/")
		active.write("v0", 'b')
		wantCode(t, errorOf(active.HandOverSite(ctx, brief)), api.CodeTimeout, "nothing was handed over")
		active.holds("v0", 'b')
		allow()
		time.Sleep(time.Minute)

		active.link.beforePut(func(key string) error { // once the volumes are gone
			if strings.Contains(key, "config") && len(active.catalog.State().Volumes) == 0 {
				return objectstore.ErrTransient
			}
			return nil
		})
		wantCode(t, errorOf(active.HandOverSite(ctx, brief)), api.CodeUnavailable, "unfinished")
		allow()
		wantCode(t, errorOf(standby.PromoteSite(ctx, api.PromoteSite{})), api.CodeConflict, "--force")
		wantCode(t, active.StopStandby(ctx), api.CodeConflict, "unfinished")
		if p := active.promote(); p.Targets != 1 {
			t.Fatalf("%+v", p)
		}
		active.holds("v0", 'b')
		if s := standby.status(); s.Unfenced != "" || s.HandedOver {
			t.Fatalf("%+v", s)
		}
	})
}

func TestOneOfTwoStandbysWins(t *testing.T) {
	simulated(t, func(t *testing.T) {
		active, one := simPair(t, 3)
		two := newSimSite(t, active.link.Bucket)
		noError(t, two.follow(false))
		stopNode(t, active.Node)
		errs := make(chan error, 2)
		for _, s := range []*simSite{one, two} {
			go func() { errs <- errorOf(s.PromoteSite(t.Context(), api.PromoteSite{})) }()
		}
		if first, second := <-errs, <-errs; (first == nil) == (second == nil) {
			t.Fatalf("the promotions returned %v and %v", first, second)
		}
		counts := []int{len(one.catalog.State().Volumes), len(two.catalog.State().Volumes)}
		if slices.Sort(counts); !slices.Equal(counts, []int{0, 3}) {
			t.Fatalf("the sites have %v volumes", counts)
		}
	})
}

func TestPromotionGoesOnPastADamagedVolume(t *testing.T) {
	simulated(t, func(t *testing.T) {
		active, standby := simPair(t, 2)
		ctx, bucket := t.Context(), active.link.Bucket
		noError(t, standby.StopStandby(ctx))
		for _, b := range []byte("bc") {
			active.write("v1", b)
			noError(t, active.Drain(ctx))
		}
		key := volumelog.LogKey(active.named("v1").ID, volumelog.Position{Epoch: 1, Seq: 2})
		stopNode(t, active.Node)
		body, err := bucket.Get(ctx, key, 1<<20)
		noError(t, err)
		noError(t, bucket.Delete(ctx, key))
		noError(t, standby.follow(false))
		time.Sleep(2 * time.Minute)
		if s := standby.status(); s.Volumes[1].State != "failing" || !strings.Contains(s.Behind, "volume v1") {
			t.Fatalf("%+v", s)
		}
		if p, err := standby.PromoteSite(ctx, api.PromoteSite{}); err != nil || p.Failed != 1 || standby.status().Role != "promoting" {
			t.Fatalf("%+v, %v", p, err)
		}
		standby.holds("v0", 'a')
		noError(t, bucket.PutIfAbsent(ctx, key, body))
		standby.promote()
		standby.holds("v1", 'c')
		if luns := standby.catalog.State().Targets[0].LUNs; len(luns) != 2 {
			t.Fatalf("%+v", luns)
		}
	})
}

func (p *platform) describe(volume string) api.Volume {
	p.Helper()
	v, err := p.last.Volume(p.Context(), volume)
	p.ok(err)
	return v
}

// The standby is a node or a cluster. Initiators use the same secrets at both sites.
func TestSwitchOverAndBack(t *testing.T) {
	testtier.SlowUnderRace(t)
	onEachPlatform(t, func(second *platform) {
		t, ctx := second.T, second.Context()
		first := newPlatform(t, startNode(t, withMasterKey(t, testConfig(t))))
		url := first.nodes[0].cfg.Bucket.URL
		wantCode(t, errorOf(second.first.FollowSite(ctx, api.FollowSite{URL: url})), api.CodeNotFound, "standby publish")
		names := []string{"a", "b", "c", "d"}
		for _, name := range append(names, "old") {
			first.create(name)
			first.fill(name, 1)
		}
		first.ok(first.first.DeleteVolume(ctx, "old", purgeAfter(time.Hour)))
		first.ok(errorOf(first.first.ProtectVolume(ctx, "a")))
		first.ok(errorOf(first.first.CreateSnapshot(ctx, "a", api.CreateSnapshot{Name: "s"})))
		attached := first.attach("a", hostA)
		first.ok(first.first.Drain(ctx))
		until(t, "a volume is hot", func() bool {
			first.holds("d", 1)
			lines, _ := first.nodes[0].volume(uuid.MustParse(first.describe("d").UUID)).Engine().HotLines(0)
			return len(lines) == 2
		})
		first.ok(errorOf(first.first.PublishSite(ctx, api.PublishSite{})))
		second.fails(api.ReasonKeyMissing, errorOf(second.first.FollowSite(ctx, api.FollowSite{URL: url})))
		for _, n := range second.nodes {
			key, err := masterkey.Read(ctx, first.nodes[0].cfg.Encryption)
			second.ok(err)
			n.keys.Set(key...)
		}
		second.ok(errorOf(second.first.FollowSite(ctx, api.FollowSite{URL: url})))
		until(t, "the standby has every volume", func() bool {
			s, _ := second.last.Standby(ctx)
			return len(s.Volumes) == 5 && !slices.ContainsFunc(s.Volumes, func(v api.StandbyVolume) bool { return v.State != "current" })
		})

		from, to := first, second
		for round := range byte(2) {
			node := from.nodes[0]
			lun := from.open(loginOptions(attached, node.front.Addresses()[0]), attached.LUN)
			from.ok(lun.Write(ctx, 0, filled(2+round), false))
			from.fails(api.ReasonTargetInUse, errorOf(from.last.HandOverSite(ctx, api.HandOverSite{})))
			from.ok(errorOf(from.last.HandOverSite(ctx, api.HandOverSite{Force: true})))
			if lun.Write(ctx, 0, filled(9), false) == nil {
				t.Fatal("a write succeeded after the handover")
			}
			p, err := to.first.PromoteSite(ctx, api.PromoteSite{})
			if err != nil || !p.Lossless || p.Failed > 0 || len(p.Volumes) != 5 {
				t.Fatalf("%+v, %v", p, err)
			}
			got := filled(0)
			lun = to.open(loginOptions(attached, to.nodes[0].front.Addresses()[0]), attached.LUN)
			if to.ok(lun.Read(ctx, 0, got)); !bytes.Equal(got, filled(2+round)) {
				t.Fatalf("round %d: the volume holds %x", round, got[0])
			}
			lun.Session().Kill()
			if to.holds("d", 1); round == 0 && to.describe("d").Cache.MissBytes > 0 {
				t.Errorf("the promoted volume was not warm: %+v", to.describe("d").Cache)
			}
			to.ok(errorOf(to.last.Snapshot(ctx, "a", "s")))
			if v := to.describe("a"); !v.Protected || !slices.Equal(to.names(api.VolumeFilter{}), names) {
				t.Fatalf("%+v; volumes %q", v, to.names(api.VolumeFilter{}))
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
	simulated(t, func(t *testing.T) {
		for _, running := range []bool{true, false} {
			active, standby := simPair(t, 1)
			if !running {
				stopNode(t, active.Node)
			}
			time.Sleep(170 * time.Second)
			if p := standby.promote(); strings.Contains(strings.Join(p.Warnings, " "), "may still be running") != running {
				t.Errorf("running: %v, warnings: %q", running, p.Warnings)
			}
		}
	})
}
