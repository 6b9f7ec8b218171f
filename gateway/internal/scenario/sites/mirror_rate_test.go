package sites

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore/faulty"
)

func wantMirrorRate(t *testing.T, s *WorldSite, want int64) {
	t.Helper()
	if all, err := s.Client().Mirrors(t.Context()); err != nil || len(all) != 1 || all[0].MaxBytesPerSecond != want {
		t.Fatalf("mirrors %+v, want one with rate %d: %v", all, want, err)
	}
}

func TestMirrorRateNeedsLevel6AndIsStored(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, ctx := w.T, w.T.Context()
			s := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: nodes, Level: 5})
			limit := api.ChangeMirror{MaxBytesPerSecond: new(int64(1 << 20))}
			add := api.AddMirror{Name: "far", URL: w.NewBucket("far").URL, ChangeMirror: limit}
			WantConflict(t, ErrorOf(s.Client().AddMirror(ctx, add)), "format level 6")
			add.MaxBytesPerSecond = new(int64(0))
			NoError(t, ErrorOf(s.Client().AddMirror(ctx, add)))
			WantConflict(t, ErrorOf(s.Client().ChangeMirror(ctx, "far", limit)), "finalize")
			NoError(t, ErrorOf(s.Client().FinalizeUpgrade(ctx)))
			NoError(t, ErrorOf(s.Client().ChangeMirror(ctx, "far", limit)))
			for _, rate := range []int64{-1, 64<<10 - 1} {
				if _, err := s.Client().ChangeMirror(ctx, "far", api.ChangeMirror{MaxBytesPerSecond: &rate}); err == nil || !strings.Contains(err.Error(), "invalid rate") {
					t.Errorf("rate %d: %v", rate, err)
				}
			}
			NoError(t, ErrorOf(s.Client().ChangeMirror(ctx, "far", api.ChangeMirror{DeleteAfterSeconds: new(60.0)})))
			s.Crash()
			NoError(t, s.Start())
			wantMirrorRate(t, s, 1<<20)
		})
	}
}

func TestMirrorRateShowsAsLagAndChangesInPlace(t *testing.T) {
	const rate, seconds = 64 << 10, 8
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx, far := w.T, w.T.Context(), w.NewBucket("far")
		s := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first")})
		d, noise := WorldDisk(s.Nodes[0], api.CreateVolume{}), rand.NewChaCha8([32]byte{})
		for range 16 {
			block := make([]byte, 64<<10)
			_, _ = noise.Read(block) // never fails
			NoError(t, d.Write(0, block, true))
			NoError(t, s.Client().Drain(ctx))
		}
		NoError(t, ErrorOf(s.Client().AddMirror(ctx, api.AddMirror{Name: "far", URL: far.URL, ChangeMirror: api.ChangeMirror{MaxBytesPerSecond: new(int64(rate))}})))
		time.Sleep(seconds * time.Second)
		if n, err := faulty.Used(ctx, far.Raw()); err != nil || n > (seconds+1)*rate || n < (seconds-3)*rate {
			t.Errorf("%d bytes after %d s: %v", n, seconds, err)
		}
		if all, err := s.Client().Mirrors(ctx); err != nil || all[0].State != api.MirrorSyncing || all[0].LagSeconds < seconds-1 {
			t.Errorf("%+v: %v", all, err)
		}
		running := s.Nodes[0].Gateway().Parts.Mirrors.Find("far")
		NoError(t, ErrorOf(s.Client().ChangeMirror(ctx, "far", api.ChangeMirror{MaxBytesPerSecond: new(int64(0))})))
		NoError(t, ErrorOf(s.Client().WaitMirror(ctx, "far", api.WaitMirror{TimeoutSeconds: 4})))
		if s.Nodes[0].Gateway().Parts.Mirrors.Find("far") != running {
			t.Error("a new rate has restarted the mirror, which loses its queues")
		}
	})
}

func TestPromotionBringsTheRateIfItCan(t *testing.T) {
	for _, finalized := range []bool{false, true} {
		RunPair(t, SiteOptions{Level: 5, Keys: SharedKey.Keys}, func(t *testing.T, p *SitePair) {
			ctx, want := t.Context(), int64(0)
			if finalized {
				want = 1 << 20
				NoError(t, ErrorOf(p.B.Client().FinalizeUpgrade(ctx)))
			}
			NoError(t, ErrorOf(p.A.Client().FinalizeUpgrade(ctx)))
			limit := api.ChangeMirror{MaxBytesPerSecond: new(int64(1 << 20))}
			NoError(t, ErrorOf(p.A.Client().AddMirror(ctx, api.AddMirror{Name: "far", URL: p.NewBucket("far").URL, ChangeMirror: limit})))
			if warnings := p.SwitchOver(p.A, p.B).Warnings; !finalized {
				WantText(t, warnings, "no rate limit")
			}
			wantMirrorRate(t, p.B, want)
		})
	}
}
