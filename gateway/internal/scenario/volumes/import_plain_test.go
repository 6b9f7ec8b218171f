package volumes

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/diskimage"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

func newPlainSite(w *SimWorld, o SiteOptions, blocks int) *passSite {
	s := newPassSite(w, o, blocks)
	s.begin.Plain = true
	return s
}

func (s *passSite) problem(code api.ProblemCode) *api.Problem {
	s.t.Helper()
	h, err := s.via.Health(s.ctx)
	NoError(s.t, err)
	if i := slices.IndexFunc(h.Problems, func(p api.Problem) bool { return p.Code == code }); i >= 0 {
		return &h.Problems[i]
	}
	return nil
}

// mustBeInterrupted returns volume v.
func (s *passSite) mustBeInterrupted() api.Volume {
	s.t.Helper()
	time.Sleep(time.Minute)
	v, err := s.via.Volume(s.ctx, "v")
	if NoError(s.t, err); v.State != "importing" || v.UnfinishedImport == nil || v.UnfinishedImport.Interrupted.IsZero() || v.Import != nil {
		s.t.Fatalf("after an interruption: %s, %+v, %+v", v.State, v.UnfinishedImport, v.Import)
	}
	for action, err := range map[string]error{
		"map":    ErrorOf(s.via.AttachVolume(s.ctx, "v", Initiator, api.AttachVolume{})),
		"export": s.via.ExportImage(s.ctx, "v", func(diskimage.Source) error { return nil }),
		"clone":  ErrorOf(s.via.CloneVolume(s.ctx, "v", api.CloneVolume{Name: "c"})),
	} {
		if err == nil || !strings.Contains(err.Error(), "being imported") {
			s.t.Fatalf("%s of an interrupted import: %v", action, err)
		}
	}
	return v
}

// mustBeExact requires volume v to be the disk, with no trace of its import.
func (s *passSite) mustBeExact() api.Volume {
	s.t.Helper()
	s.mustHold("v", s.disk)
	v, err := s.via.Volume(s.ctx, "v")
	if NoError(s.t, err); v.SizeBytes != max(int64(len(s.disk)), s.begin.SizeBytes) || v.Snapshots.Count > 0 || v.Import != nil || v.UnfinishedImport != nil {
		s.t.Fatalf("the volume has %d of %d bytes, %d snapshots, %+v and %+v", v.SizeBytes, len(s.disk), v.Snapshots.Count, v.Import, v.UnfinishedImport)
	}
	time.Sleep(time.Minute)
	s.mustList("v")
	if left := digestKeys(s.bucket); len(left) > 0 {
		s.t.Fatalf("the digests outlive the import: %v", left)
	}
	return v
}

func (s *passSite) mustList(want ...string) {
	s.t.Helper()
	all, err := s.via.ListVolumes(s.ctx, api.VolumeFilter{Deleted: api.DeletedInclude})
	var names []string
	for _, v := range all {
		names = append(names, v.Name)
	}
	if NoError(s.t, err); !slices.Equal(names, want) {
		s.t.Fatalf("the volumes are %q, want %q", names, want)
	}
}

func (s *passSite) purge(name string) {
	s.t.Helper()
	NoError(s.t, s.via.DeleteVolume(s.ctx, name, api.DeleteVolume{Purge: true}))
}

func TestPlainImportResumes(t *testing.T) {
	for _, victim := range []string{"client", "gateway", "node"} {
		t.Run(victim, func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				s := newPlainSite(w, SiteOptions{Nodes: Either(victim == "node", 3, 1), Keys: passKeys}, 200)
				s.begin.Target, s.begin.Protected, s.begin.HistorySeconds = IQN, true, 3600
				s.via = s.Nodes[0].Client
				switch victim {
				case "client":
					s.interrupt()
				case "gateway":
					_, _ = s.pass(func() error { s.Crash(); return errKilled })
					s.restart()
				case "node": // it stays down, and cannot record the interruption
					_, _ = s.pass(func() error { s.Nodes[0].Crash(); return errKilled })
					s.via = s.Nodes[1].Client
				}
				if victim != "node" {
					v, p := s.mustBeInterrupted(), s.problem(api.ProblemImportInterrupted)
					if !strings.Contains(v.Reason, "after uploading 6") || p == nil || p.Severity != api.SeverityNotice || !strings.Contains(p.Summary, "keeps the 6") {
						s.t.Fatalf("half of 12.5 MiB is shown as %q and %+v", v.Reason, p)
					}
				}
				v := s.mustPass()
				size := float64(len(s.disk))
				sent, uploaded := float64(s.sent.Load())/size, float64(s.uploaded.Load())/size
				if s.t.Logf("both attempts have sent %.3f and uploaded %.3f times the disk", sent, uploaded); sent > 1.1 || uploaded > 1.15 {
					s.t.Error("the interruption costs too much")
				}
				if s.mustBeExact(); !v.Protected || len(v.Mappings) != 1 || v.History.Seconds != 3600 || s.problem(api.ProblemImportInterrupted) != nil {
					s.t.Fatalf("the import has left %+v", v)
				}
			})
		})
	}
}

// stream imports the disk as from a pipe, whose size shows only at its end.
func (s *passSite) stream() {
	s.t.Helper()
	p, err := s.via.BeginImport(s.ctx, "v", s.begin)
	NoError(s.t, err)
	NoError(s.t, ErrorOf(s.via.SendPass(s.ctx, p, s.begin.CreateVolume, diskimage.ReadRaw(bytes.NewReader(s.disk), int64(len(s.disk))), nil)))
}

func TestRepeatedImportGivesExactlyItsSource(t *testing.T) {
	RunWorld(t, 2, func(w *SimWorld) {
		s := newPlainSite(w, SiteOptions{Nodes: 3, Keys: passKeys}, 64)
		first, request := s.disk, s.begin
		for _, c := range []struct {
			name              string
			change            func()
			streamed, resumes bool
		}{
			{"content", func() { clear(s.disk[:9*passBlock]); s.scribble(10*passBlock, 5); s.begin.Source = "host:/other" }, false, true},
			{"larger", func() { s.disk = append(s.disk, first...) }, false, true},
			{"larger size", func() { s.begin.SizeBytes = 1 << 30 }, true, true},
			{"smaller", func() { s.disk = s.disk[:20*passBlock+512] }, false, false},
			{"smaller stream", func() { s.disk = s.disk[:20*passBlock+512] }, true, false},
			{"stream", func() {}, true, true},
			{"block size", func() { s.begin.BlockSize = 4096 }, false, false},
			{"encryption", func() { s.begin.Encrypt, s.begin.Unencrypted = false, true }, false, false},
			{"settings", func() { s.begin.Flush, s.begin.Compress, s.begin.Limits.MaxIOPS = "object", new(false), 500 }, false, true},
		} {
			s.t.Log(c.name)
			s.disk, s.begin = slices.Clone(first), request
			s.interrupt()
			was, err := s.via.Volume(s.ctx, "v")
			NoError(s.t, err)
			if c.change(); c.streamed {
				s.stream()
			} else {
				s.mustPass()
			}
			if c.name == "larger size" { // its export would be long
				NoError(s.t, s.via.ExportImage(s.ctx, "v", func(d diskimage.Source) error { return Either(d.Size() == 1<<30, nil, errors.New("wrong size")) }))
				s.purge("v")
				continue
			}
			v, r := s.mustBeExact(), s.begin
			asked := v.Encoding.Encrypted == r.Encrypt && v.BlockSize == max(r.BlockSize, 512) && v.Limits.MaxIOPS == r.Limits.MaxIOPS &&
				(v.Policy.Flush == "object") == (r.Flush != "") && v.Encoding.Compress == (r.Compress == nil)
			if !asked || (v.UUID == was.UUID) != c.resumes {
				s.t.Fatalf("after %s came %+v", was.UUID, v)
			}
			s.purge("v")
		}
	})
}

func TestInterruptedImportFreesItsName(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		RunWorld(t, 3, func(w *SimWorld) {
			s := newPlainSite(w, SiteOptions{Nodes: nodes}, 64)
			t, ctx, c := s.t, s.ctx, s.Nodes[nodes-1].Client
			create := func(ctx context.Context, name string) error {
				return ErrorOf(c.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 1 << 20}))
			}
			NoError(t, create(ctx, "parent"))
			const creations = 2 // only these discard the import
			for i, take := range []func() error{
				func() error { return create(ctx, "v") },
				func() error { return create(api.Idempotent(ctx), "v") },
				func() error { return ErrorOf(c.CloneVolume(ctx, "parent", api.CloneVolume{Name: "v"})) },
				func() error { return ErrorOf(c.CloneVolume(api.Idempotent(ctx), "parent", api.CloneVolume{Name: "v"})) },
				func() error {
					return errors.Join(create(ctx, "x"), ErrorOf(c.RenameVolume(ctx, "x", api.RenameVolume{Name: "v"})))
				},
				func() error {
					return errors.Join(create(ctx, "x"), c.DeleteVolume(ctx, "x", api.DeleteVolume{PurgeAfterSeconds: new(3600.0)}),
						ErrorOf(c.UndeleteVolume(ctx, "x", api.UndeleteVolume{As: "v"})))
				},
				func() error {
					return errors.Join(create(ctx, "y"), ErrorOf(c.WaitVolume(ctx, "y", api.WaitVolume{Level: "object"})), c.DeleteVolume(ctx, "y", api.DeleteVolume{}),
						ErrorOf(c.RestoreVolume(ctx, api.RestoreVolume{From: s.bucket.URL, Volume: "y", As: "v"})))
				},
			} {
				s.interrupt()
				// A request that is refused discards nothing.
				MustFailBecause(t, ErrorOf(c.UndeleteVolume(ctx, "never", api.UndeleteVolume{As: "v"})), api.ReasonVolumeNotFound, "")
				WantCode(t, ErrorOf(c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Labels: &api.Labels{"": ""}})), api.CodeInvalid, "")
				was, err := c.Volume(ctx, "v")
				NoError(t, err)
				NoError(t, take())
				s.mustHold("v", nil)
				time.Sleep(time.Minute)
				said := "is discarded"
				if i >= creations {
					kept := "v.partial-" + was.UUID[:8]
					s.mustList("parent", "v", kept)
					if now, err := c.Volume(ctx, kept); err != nil || now.ObjectBytes < was.ObjectBytes || s.problem(api.ProblemImportInterrupted) == nil {
						t.Fatalf("the import is not kept: %+v, %v", now, err)
					}
					if p, err := c.BeginImport(ctx, kept, s.begin); err != nil || !p.Resumed {
						t.Fatalf("the import does not resume: %+v, %v", p, err)
					}
					s.purge(kept)
					said = "was renamed"
				}
				if !strings.Contains(w.Logs(), "interrupted import of volume v "+said) {
					t.Errorf("no event says that the import %s", said)
				}
				s.mustList("parent", "v")
				for key, object := range s.bucket.Backup() {
					if strings.Contains(key, was.UUID) && len(object) >= passBlock {
						t.Fatalf("the bucket keeps %s", key)
					}
				}
				s.purge("v")
			}

			s.interrupt()
			s.begin.Plain, s.begin.Source = false, "host:/other"
			s.resetCounts()
			if v := s.mustPass(); v.Import.Snapshot == "" || s.sent.Load() > 50*passBlock {
				t.Fatalf("--update has sent %d bytes, and left %+v", s.sent.Load(), v.Import)
			}
			s.mustHold("v", s.disk)
		})
	}
}

func TestRunningOrFinishedImportKeepsItsName(t *testing.T) {
	RunWorld(t, 4, func(w *SimWorld) {
		s := newPlainSite(w, SiteOptions{Nodes: 3}, 64)
		s.via = s.Nodes[0].Client
		intrude := func() error {
			for _, n := range s.Nodes[:2] {
				for _, err := range []error{
					ErrorOf(n.Client.CreateVolume(s.ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})),
					ErrorOf(n.Client.BeginImport(s.ctx, "v", s.begin)),
					ErrorOf(n.Client.BeginImport(s.ctx, "v", api.BeginImport{Source: s.begin.Source, NewSource: true})),
					ErrorOf(n.Client.ImportImage(s.ctx, api.ImportImage{Volume: api.CreateVolume{Name: "v"}, Format: "raw", Length: 1}, strings.NewReader("x"))),
				} {
					if api.ReasonOf(err) != api.ReasonAlreadyExists {
						s.t.Errorf("another request for the name: %v", err)
					}
				}
			}
			if p := s.problem(api.ProblemImportInterrupted); p != nil {
				s.t.Errorf("%+v", p)
			}
			return nil
		}
		s.interrupt()
		NoError(s.t, ErrorOf(s.pass(intrude)))
		_ = intrude()
		s.mustBeExact()

		// An interrupted --update is not a plain import's to take.
		s.purge("v")
		s.begin.Plain = false
		s.interrupt()
		s.begin.Plain = true
		MustFailBecause(s.t, ErrorOf(s.pass(nil)), api.ReasonAlreadyExists, "add --update")
		MustFailBecause(s.t, ErrorOf(s.via.CreateVolume(s.ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})), api.ReasonAlreadyExists, "")
		if s.problem(api.ProblemImportInterrupted) == nil {
			s.t.Error("the interrupted first pass is not reported")
		}
	})
}

func TestPlainImportOutlastsItsOwnerAndItsBucket(t *testing.T) {
	RunWorld(t, 5, func(w *SimWorld) {
		s := newPlainSite(w, SiteOptions{Nodes: 3}, 200)
		p, err := s.via.BeginImport(s.ctx, "v", s.begin) // its data goes to another node
		NoError(s.t, err)
		owner, other := s.OwnerAndOther("v")
		s.via = other.Client
		disk := &hookedDisk{diskimage.ReadRaw(bytes.NewReader(s.disk), int64(len(s.disk))), func() error { owner.Isolate(true); return nil }}
		NoError(s.t, ErrorOf(s.via.SendPass(s.ctx, p, api.CreateVolume{}, disk, nil)))
		owner.Mend()
		s.mustBeExact()

		s.purge("v")
		NoError(s.t, ErrorOf(s.pass(func() error {
			for _, n := range s.Nodes {
				n.LoseBuckets(0)
				time.AfterFunc(3*time.Minute, n.Mend)
			}
			return nil
		})))
		s.mustBeExact()

		s.purge("v")
		NoError(s.t, ErrorOf(s.pass(func() error {
			link := s.Link(s.bucket)
			link.Intercept(func(op objectstore.Op, _ string) error {
				return Either(op == objectstore.OpPut, objectstore.ErrFull, nil)
			})
			time.AfterFunc(3*time.Minute, link.Heal)
			return nil
		})))
		s.mustBeExact()
	})
}

// Each round crashes the gateway at a later request to the bucket.
func TestCrashAtAnyRequestOfAPlainImport(t *testing.T) {
	RunWorld(t, 6, func(w *SimWorld) {
		s := newPlainSite(w, SiteOptions{}, 16)
		s.begin.Labels = &api.Labels{"a": "b"}
		for at, crashed := int64(1), true; crashed; at += int64(testtier.Long.Pick(4, 1)) {
			var requests atomic.Int64
			s.Nodes[0].BucketFault.Store(new(func(context.Context, objectstore.Op) error {
				if requests.Add(1) == at {
					s.Crash()
				}
				return nil
			}))
			ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
			s.ctx = ctx
			_, err := s.pass(nil)
			cancel()
			s.Nodes[0].BucketFault.Store(nil)
			s.ctx, crashed = s.t.Context(), err != nil
			s.restart()
			time.Sleep(time.Minute)
			if v, err := s.via.Volume(s.ctx, "v"); err != nil || v.UnfinishedImport != nil {
				s.scribble(int(at%15)*passBlock, passBlock+1)
				s.mustPass()
			}
			if v := s.mustBeExact(); v.Labels["a"] != "b" {
				s.t.Fatalf("a crash at request %d has left the labels %v", at, v.Labels)
			}
			s.purge("v")
		}
	})
}

// put sends the disk as a whole, and fails after the given number of bytes.
func (s *passSite) put(resumable bool, until int) error {
	body := io.Reader(bytes.NewReader(s.disk[:until]))
	if until < len(s.disk) {
		body = io.MultiReader(body, iotest.ErrReader(errKilled))
	}
	return ErrorOf(s.via.ImportImage(s.ctx, api.ImportImage{Volume: api.CreateVolume{Name: "v"}, Length: int64(len(s.disk)), Resumable: resumable}, body))
}

func TestUploadOfAWholeImageResumesOnRequest(t *testing.T) {
	for _, level := range []int{7, 0} {
		RunWorld(t, 7, func(w *SimWorld) {
			s := newPlainSite(w, SiteOptions{Level: level}, 128)
			for _, resumable := range []bool{false, true} {
				if s.put(resumable, len(s.disk)*3/4) == nil {
					s.t.Fatal("a broken upload has succeeded")
				}
				if time.Sleep(time.Minute); !resumable || level == 7 {
					s.mustList()
				}
			}
			if level == 7 {
				MustFailBecause(s.t, ErrorOf(s.pass(nil)), api.ReasonUpgradeIncomplete, "")
				return
			}
			s.mustBeInterrupted()
			s.resetCounts()
			NoError(s.t, s.put(false, len(s.disk)))
			if s.mustBeExact(); s.uploaded.Load() > int64(len(s.disk))/2 {
				s.t.Errorf("the repeat has uploaded %d of %d bytes", s.uploaded.Load(), len(s.disk))
			}
		})
	}
}

func TestPlainImportIsQuietUnderTheDeletionDelay(t *testing.T) {
	RunWorld(t, 8, func(w *SimWorld) {
		s := newPlainSite(w, SiteOptions{Nodes: 3, Configure: func(c *config.Config) { c.DeletionDelay = DeletionDelay }}, 64)
		token, mirror := s.NewToken(api.CreateAccessToken{Name: "operator", Role: api.RoleOperator}), w.NewBucket("second")
		NoError(s.t, ErrorOf(s.via.AddMirror(s.ctx, api.AddMirror{Name: "m", URL: mirror.URL})))
		s.interrupt()
		s.Nodes[1].WantReply(token, "DELETE /v1/volumes/v", api.DeleteVolume{}, "")
		s.interrupt()
		s.Nodes[1].WantReply(token, "POST /v1/volumes", api.CreateVolume{Name: "v", SizeBytes: 1 << 20}, "")
		s.purge("v")
		s.interrupt()
		_, other := s.OwnerAndOther("v")
		reply, r := httptest.NewRecorder(), httptest.NewRequestWithContext(s.ctx, "PUT", "/v1/volumes/v/image?resumable=true", bytes.NewReader(s.disk))
		r.Header.Set("Authorization", "Bearer "+token)
		other.Gateway().Parts.RemoteHandler().ServeHTTP(reply, r)
		v := s.mustBeExact()
		if h, err := s.via.Health(s.ctx); err != nil || h.Verdict != api.SeverityOK {
			s.t.Fatalf("%+v (%v)", h, err)
		}

		NoError(s.t, ErrorOf(s.via.WaitMirror(s.ctx, "m", api.WaitMirror{})))
		s.Wipe()
		s.via, s.bucket = w.NewSite("b", SiteOptions{Bucket: mirror}).Client(), w.NewBucket("unused") // a mirror deletes late
		NoError(s.t, ErrorOf(s.via.RestoreVolume(s.ctx, api.RestoreVolume{From: mirror.URL, Volume: v.UUID, Force: true})))
		s.mustBeExact()
	})
}
