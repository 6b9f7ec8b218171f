package sites

import (
	"bytes"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/health"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// noticed is the time in which a site finds out what its store does with conditional writes.
	noticed    = 70 * time.Second
	lostText   = "lost its conditional writes"
	lostPrefix = "bucket_unsafe:conditions-"
)

func awaitObjectLevel(s *WorldSite) error {
	return ErrorOf(s.Client().WaitVolume(s.W.T.Context(), "v", api.WaitVolume{Level: "object", TimeoutSeconds: 20}))
}

func volumeObjects(b *SimBucket) SimBackup {
	all := b.Backup()
	maps.DeleteFunc(all, func(key string, _ []byte) bool { return !strings.HasPrefix(key, "volumes/") })
	return all
}

func wantUnchanged(b *SimBucket, before SimBackup) {
	b.W.T.Helper()
	if !maps.EqualFunc(before, volumeObjects(b), bytes.Equal) {
		b.W.T.Fatalf("the volumes' objects in bucket %s have changed", b.Name)
	}
}

// wantLossReported also fails if a symptom has a critical problem of its own.
func wantLossReported(s *WorldSite, open bool) {
	t := s.W.T
	t.Helper()
	h, err := s.Client().Health(t.Context())
	NoError(t, err)
	critical := Those(h.Problems, func(p api.Problem) bool { return p.Severity == api.SeverityCritical })
	right := len(critical) == 0
	if open {
		right = len(critical) == 1 && strings.HasPrefix(critical[0].ID, lostPrefix)
	}
	if !right {
		t.Fatalf("want the loss reported: %t; site %s has %+v", open, s.Name, h.Problems)
	}
}

func wantConditional(s *WorldSite, answer string, singleWriter bool) {
	s.W.T.Helper()
	status, err := s.Client().Status(s.W.T.Context())
	if err != nil || status.Bucket.Conditional != answer || status.Bucket.SingleWriter != singleWriter {
		s.W.T.Fatalf("status has %+v (%v), want %s", status.Bucket, err, answer)
	}
}

func TestTakeoverProvesConditionalWrites(t *testing.T) {
	RunPair(t, SharedKey, func(t *testing.T, p *SitePair) {
		ctx, third := t.Context(), p.NewSite("c", p.B.Options)
		time.Sleep(20 * time.Second)
		before := volumeObjects(p.Bucket)
		p.Bucket.IgnoresConditions.Store(true)
		WantRefusal(t, ErrorOf(third.Client().RestoreVolume(ctx, api.RestoreVolume{From: p.Bucket.URL, Volume: "v", Force: true})), lostText)
		WantRefusal(t, ErrorOf(third.Client().PromoteSite(ctx, api.PromoteSite{Force: true, Rebuild: &api.RebuildSite{}})), lostText)
		WantRefusal(t, ErrorOf(p.B.Client().PromoteSite(ctx, api.PromoteSite{Force: true})), lostText)
		WantRefusal(t, p.HandOver(p.A), lostText)
		rehearsal, err := p.B.Client().PromoteSite(ctx, api.PromoteSite{DryRun: true})
		NoError(t, err)
		WantText(t, rehearsal.Obstacles, lostText)
		wantUnchanged(p.Bucket, before)
		p.Disk.MustHoldAt(p.A.Nodes[0], 'a')

		p.Bucket.IgnoresConditions.Store(false)
		p.Promote(p.B, api.PromoteSite{Force: true})
		p.Disk.MustHoldAt(p.B.Nodes[0], 'a')
	})
}

func TestTakeoverFailsIfTheStoreChangesMeanwhile(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, b := w.T, w.NewBucket("first")
		old, other := w.NewSite("a", SiteOptions{Bucket: b}), w.NewSite("b", SiteOptions{Bucket: b})
		WorldDisk(old.Nodes[0], api.CreateVolume{}).MustFill('a')
		NoError(t, awaitObjectLevel(old))
		other.Link(b).Intercept(func(op objectstore.Op, key string) error {
			if op == objectstore.OpPut && strings.Contains(key, "/log/") {
				b.IgnoresConditions.Store(true)
			}
			return nil
		})
		restore := api.RestoreVolume{From: b.URL, Volume: "v", Force: true}
		WantRefusal(t, ErrorOf(other.Client().RestoreVolume(t.Context(), restore)), lostText)

		other.Link(b).Heal()
		b.IgnoresConditions.Store(false)
		NoError(t, ErrorOf(other.Client().RestoreVolume(t.Context(), restore)))
	})
}

// The former owner writes before any regular check has found the change, or after one, or after it was undone.
func TestFormerOwnerDoesNotPassAnIgnoredFence(t *testing.T) {
	for _, when := range []string{"at once", "later", "undone"} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, b := w.T, w.NewBucket("first")
			old, other := w.NewSite("a", SiteOptions{Bucket: b}), w.NewSite("b", SiteOptions{Bucket: b})
			d := WorldDisk(old.Nodes[0], api.CreateVolume{Ack: "object", Flush: "object"})
			d.MustFill('a')
			NoError(t, ErrorOf(other.Client().RestoreVolume(t.Context(), api.RestoreVolume{From: b.URL, Volume: "v", Force: true})))
			time.Sleep(11 * time.Second)
			b.IgnoresConditions.Store(true)
			if when != "at once" {
				time.Sleep(noticed)
			}
			if when == "undone" {
				b.IgnoresConditions.Store(false)
				time.Sleep(noticed)
			}
			before := volumeObjects(b)
			if d.Write(0, bytes.Repeat([]byte{'b'}, 8192), true) == nil {
				t.Fatalf("%s: the former owner has acknowledged a write at the level object", when)
			}
			wantUnchanged(b, before)
		})
	}
}

func TestStoreLosesAndRegainsConditionalWrites(t *testing.T) {
	for _, o := range []SiteOptions{{Nodes: 1, Level: 4}, {Nodes: 3}} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, b := w.T, w.NewBucket("first")
			o.Bucket = b
			s := w.NewSite("a", o)
			d := WorldDisk(s.Nodes[0], api.CreateVolume{})
			d.MustFill('a')
			NoError(t, awaitObjectLevel(s))
			b.IgnoresConditions.Store(true)
			time.Sleep(noticed)
			wantLossReported(s, true)

			before := volumeObjects(b)
			d.MustFill('b')
			if awaitObjectLevel(s) == nil {
				t.Fatal("a write has reached the level object")
			}
			wantLossReported(s, true)
			wantConditional(s, "ignored", false)
			for range 2 {
				s.Crash()
				NoError(t, s.Start())
				NoError(t, RetrySimulated(func() error { return s.Reports(health.ConditionsProblem(b.URL), "v") }))
				d.MustHoldAt(s.Nodes[0], 'b')
			}
			if o.Level > 0 {
				NoError(t, ErrorOf(s.Client().FinalizeUpgrade(t.Context())))
			}
			d.MustFill('c')
			wantUnchanged(b, before)

			b.IgnoresConditions.Store(false)
			time.Sleep(noticed)
			NoError(t, awaitObjectLevel(s))
			wantLossReported(s, false)
			wantConditional(s, "honoured", false)
			wantRestored(w, b, 'c')
		})
	}
}

func wantRestored(w *SimWorld, from *SimBucket, content byte) {
	w.T.Helper()
	s := w.NewSite("restored", SiteOptions{Bucket: from})
	NoError(w.T, ErrorOf(s.Client().RestoreVolume(w.T.Context(), api.RestoreVolume{From: from.URL, Volume: "v", Force: true})))
	NoError(w.T, ErrorOf(s.Client().CreateTarget(w.T.Context(), api.CreateTarget{Name: IQN})))
	WantFirstByte(s, "v", 1, content)
}

func TestSingleWriterGoesOnWithoutConditionalWrites(t *testing.T) {
	for _, beforehand := range []bool{true, false} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, b := w.T, w.NewBucket("first")
			s := w.NewSite("a", SiteOptions{Bucket: b, Configure: func(c *config.Config) { c.Bucket.SingleWriter = beforehand }})
			d := WorldDisk(s.Nodes[0], api.CreateVolume{})
			b.IgnoresConditions.Store(true)
			time.Sleep(noticed)
			d.MustFill('a')
			if !beforehand {
				NoError(t, s.Stop())
				s.Nodes[0].Cfg.Bucket.SingleWriter = true
				NoError(t, s.Start())
			}
			NoError(t, awaitObjectLevel(s))
			versions := b.ProofVersions.Load()
			time.Sleep(3 * noticed)
			wantLossReported(s, false)
			wantConditional(s, "ignored", true)
			if n := b.ProofVersions.Load() - versions; n > 0 {
				t.Errorf("proofs have left %d more versions", n)
			}
			b.IgnoresConditions.Store(false)
			wantRestored(w, b, 'a')
		})
	}
}

func TestMoveFromAStoreWithoutConditionalWrites(t *testing.T) {
	for _, by := range []string{"mirror", "copy"} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, ctx, b, sound := w.T, w.T.Context(), w.NewBucket("first"), w.NewBucket("second")
			s := w.NewSite("a", SiteOptions{Bucket: b})
			d := WorldDisk(s.Nodes[0], api.CreateVolume{})
			d.MustFill('a')
			NoError(t, awaitObjectLevel(s))
			b.IgnoresConditions.Store(true)
			time.Sleep(noticed)
			d.MustFill('b')
			s.Crash()
			if by == "copy" {
				sound.RollBack(volumeObjects(b))
				s.Nodes[0].Cfg.Bucket.URL = sound.URL
			}
			NoError(t, s.Start())
			if by == "copy" {
				NoError(t, ErrorOf(s.Client().RepointBucket(ctx, api.RepointBucket{From: b.URL, To: sound.URL})))
			} else {
				NoError(t, ErrorOf(s.Client().AddMirror(ctx, api.AddMirror{Name: "second", URL: sound.URL})))
				time.Sleep(10 * time.Second)
				NoError(t, ErrorOf(s.Client().SwitchToMirror(ctx, "second", api.SwitchToMirror{})))
			}
			NoError(t, awaitObjectLevel(s))
			wantLossReported(s, false)
			WantRefusal(t, ErrorOf(s.Client().RepointBucket(ctx, api.RepointBucket{From: sound.URL, To: b.URL})), lostText)
			wantRestored(w, sound, 'b')
		})
	}
}

func TestMirrorLosesAndRegainsConditionalWrites(t *testing.T) {
	RunLoneSite(t, SiteOptions{}, func(t *testing.T, p *SitePair) {
		ctx, second := t.Context(), p.AddCurrentMirror("second")
		waitMirror := func() error {
			return ErrorOf(p.A.Client().WaitMirror(ctx, "second", api.WaitMirror{TimeoutSeconds: 20}))
		}
		second.IgnoresConditions.Store(true)
		time.Sleep(noticed)
		wantLossReported(p.A, true)
		before := volumeObjects(second)
		p.Store('b')
		if waitMirror() == nil {
			t.Fatal("the mirror is reported as current")
		}
		WantRefusal(t, ErrorOf(p.A.Client().SwitchToMirror(ctx, "second", api.SwitchToMirror{})), lostText)
		p.A.Crash()
		NoError(t, p.A.Start())
		time.Sleep(10 * time.Second)
		wantLossReported(p.A, true)
		p.WantProblem(p.A, api.ProblemMirrorBehind, false)
		wantUnchanged(second, before)

		second.IgnoresConditions.Store(false)
		time.Sleep(noticed)
		NoError(t, waitMirror())
		wantLossReported(p.A, false)
		wantRestored(p.SimWorld, second, 'b')
	})
}

// Proofs cost a refused put a minute, whatever the numbers of volumes and uploads, and leave one version.
func TestProofsCostLittle(t *testing.T) {
	const minutes = 4
	for _, o := range []struct{ nodes, volumes int }{{1, 1}, {1, 10}, {3, 0}} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, b := w.T, w.NewBucket("first")
			s := w.NewSite("a", SiteOptions{Bucket: b, Nodes: o.nodes})
			d := WorldDisk(s.Nodes[0], api.CreateVolume{})
			for i := 1; i < o.volumes; i++ {
				NoError(t, ErrorOf(s.Client().CreateVolume(t.Context(), api.CreateVolume{Name: Generation(i), SizeBytes: 1 << 20})))
			}
			time.Sleep(noticed)
			var looks atomic.Int64
			successor := volumelog.Position{Epoch: s.Nodes[0].DescribeVolume("v").Epoch + 1}
			s.Link(b).Intercept(func(op objectstore.Op, key string) error {
				if op == objectstore.OpGetRange && volumelog.ParseKey(key).Log == successor {
					looks.Add(1)
				}
				return nil
			})
			before := b.Proofs.Load()
			for range minutes * 30 {
				if o.volumes > 0 {
					d.MustFill('a')
				}
				time.Sleep(2 * time.Second)
			}
			proofs, versions := b.Proofs.Load()-before, b.ProofVersions.Load()
			t.Logf("%+v: %d proofs, %d versions, %d reads", o, proofs, versions, looks.Load())
			if proofs != minutes || versions != 1 || looks.Load() > 1 {
				t.Errorf("%+v: %d proofs in %d minutes, %d versions, and %d reads for a successor", o, proofs, minutes, versions, looks.Load())
			}
		})
	}
}
