package volumes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/diskimage"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

const passBlock = diskimage.DeltaBlock

var passKeys = []string{strings.Repeat("1", 64)}

// passSite imports a disk in passes into volume v, and counts the bytes.
type passSite struct {
	*WorldSite
	t      *testing.T
	ctx    context.Context
	bucket *SimBucket
	via    *api.Client
	rng    *rand.ChaCha8
	disk   []byte
	begin  api.BeginImport

	sent, uploaded, downloaded atomic.Int64
}

type passCounter struct {
	objectstore.Bucket
	s *passSite
}

func (c passCounter) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if strings.HasPrefix(key, "volumes/") { // not the bucket's probe or reserve
		c.s.uploaded.Add(int64(len(body)))
	}
	return c.Bucket.PutIfAbsent(ctx, key, body)
}

func (c passCounter) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	b, err := c.Bucket.Get(ctx, key, limit)
	c.s.downloaded.Add(int64(len(b)))
	return b, err
}

func (c passCounter) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	n, err := c.Bucket.GetRange(ctx, key, off, into)
	c.s.downloaded.Add(int64(n))
	return n, err
}

func newPassSite(w *SimWorld, o SiteOptions, blocks int) *passSite {
	s := &passSite{t: w.T, ctx: w.T.Context(), bucket: w.NewBucket("first"), rng: rand.NewChaCha8([32]byte{}), begin: api.BeginImport{Source: "host:/disk"}}
	s.bucket.Store, o.Bucket = passCounter{s.bucket.Store, s}, s.bucket
	s.WorldSite, s.begin.Encrypt = w.NewSite("a", o), len(o.Keys) > 0
	s.via, s.disk = s.Client(), make([]byte, blocks*passBlock)
	s.scribble(0, len(s.disk))
	return s
}

func (s *passSite) scribble(off, n int) { _, _ = s.rng.Read(s.disk[off : off+n]) }

func (s *passSite) resetCounts() {
	s.sent.Store(0)
	s.uploaded.Store(0)
	s.downloaded.Store(0)
}

// hookedDisk calls at once, before the second half of the disk is read.
type hookedDisk struct {
	diskimage.Source
	at func() error
}

func (d *hookedDisk) Next(ctx context.Context, off int64) (diskimage.Chunk, error) {
	if at := d.at; at != nil && off >= d.Size()/2 {
		d.at = nil
		time.Sleep(time.Second) // what was sent arrives
		if err := at(); err != nil {
			return diskimage.Chunk{}, err
		}
	}
	return d.Source.Next(ctx, off)
}

var errKilled = errors.New("killed")

// pass calls halfway, if it is not nil, when it has read half of the disk.
func (s *passSite) pass(halfway func() error) (api.Volume, error) {
	r := s.begin
	r.SourceBytes = int64(len(s.disk))
	p, err := s.via.BeginImport(s.ctx, "v", r)
	if err != nil {
		return api.Volume{}, err
	}
	disk := &hookedDisk{diskimage.ReadRaw(bytes.NewReader(s.disk), r.SourceBytes), halfway}
	return s.via.SendPass(s.ctx, p, r.CreateVolume, disk, func(n int) { s.sent.Add(int64(n)) })
}

func (s *passSite) mustPass() api.Volume {
	s.t.Helper()
	v, err := s.pass(nil)
	if err != nil {
		s.t.Fatalf("%v\n%s", err, s.W.Logs())
	}
	return v
}

func (s *passSite) interrupt() {
	s.t.Helper()
	if _, err := s.pass(func() error { return errKilled }); !errors.Is(err, errKilled) {
		s.t.Fatalf("an interrupted pass: %v", err)
	}
}

// mustHold compares a volume or snapshot with a disk, which zeros may follow.
func (s *passSite) mustHold(name string, want []byte) {
	s.t.Helper()
	var got bytes.Buffer
	NoError(s.t, s.via.ExportImage(s.ctx, name, func(d diskimage.Source) error { return diskimage.WriteRaw(s.ctx, &got, d) }))
	if rest, equal := bytes.CutPrefix(got.Bytes(), want); !equal || len(bytes.Trim(rest, "\x00")) > 0 {
		s.t.Fatalf("%s differs from its source", name)
	}
}

func (s *passSite) mustBeUnusable() {
	s.t.Helper()
	c, ctx := s.via, s.ctx
	for action, err := range map[string]error{
		"map":      ErrorOf(c.AttachVolume(ctx, "v", Initiator, api.AttachVolume{})),
		"export":   c.ExportImage(ctx, "v", func(diskimage.Source) error { return nil }),
		"snapshot": ErrorOf(c.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})),
		"clone":    ErrorOf(c.CloneVolume(ctx, "v", api.CloneVolume{Name: "c"})),
	} {
		if api.ReasonOf(err) != api.ReasonImportUnfinished {
			s.t.Fatalf("%s during a pass: %v", action, err)
		}
	}
	if v, err := c.Volume(ctx, "v"); err != nil || v.State != "importing" || !v.Import.Unfinished {
		s.t.Fatalf("during a pass: state %s (%v)", v.State, err)
	}
}

func (s *passSite) restart() {
	s.Crash()
	NoError(s.t, s.Start())
	s.via = s.Client()
}

func digestKeys(b *SimBucket) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(b.Backup())), func(key string) bool { return !strings.Contains(key, "/import/") })
}

func TestSecondPassCostsItsChange(t *testing.T) { testSecondPass(t, 100, 1000) }

func TestSecondPassCostsItsChangeOnLargeDisks(t *testing.T) {
	testtier.Long.Only(t)
	testSecondPass(t, 1000, 10000)
}

// The second pass has a warm cache. The third runs at another site, which has only the bucket.
func testSecondPass(t *testing.T, sizes ...int) {
	for _, blocks := range sizes {
		t.Run(fmt.Sprint(blocks, " blocks"), func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				s := newPassSite(w, SiteOptions{Keys: passKeys}, blocks)
				s.mustPass()
				for _, cold := range []bool{false, true} {
					shift := 0
					if cold {
						s.Wipe()
						s.WorldSite = w.NewSite("b", s.Options)
						s.via, s.begin.NewSource, shift = s.Client(), true, 4096 // each piece touches two blocks
						NoError(s.t, ErrorOf(s.via.RestoreVolume(s.ctx, api.RestoreVolume{From: s.bucket.URL, Volume: "v", Force: true})))
						time.Sleep(time.Minute)
					}
					for i := 50; i < blocks; i += 100 {
						s.scribble(i*passBlock+shift, passBlock)
					}
					s.resetCounts()
					s.mustPass()
					change := float64(len(s.disk)) / 100
					sent, uploaded, downloaded := float64(s.sent.Load())/change, float64(s.uploaded.Load())/change, float64(s.downloaded.Load())/change
					s.t.Logf("cold %v: sent %.2f, uploaded %.2f and downloaded %.2f times the change", cold, sent, uploaded, downloaded)
					if sent > 3 || uploaded > 3 || downloaded > 1 {
						s.t.Error("the pass costs too much")
					}
				}
				s.mustHold("v", s.disk)
			})
		})
	}
}

func TestKilledImportSendsLittleTwice(t *testing.T) {
	for _, victim := range []string{"client", "gateway"} {
		t.Run(victim, func(t *testing.T) {
			RunWorld(t, 2, func(w *SimWorld) {
				s := newPassSite(w, SiteOptions{}, 400)
				for _, pass := range []string{"first", "update"} {
					s.scribble(0, len(s.disk))
					s.resetCounts()
					if victim == "client" {
						s.interrupt()
					} else if _, err := s.pass(func() error { s.Crash(); return errKilled }); err == nil {
						s.t.Fatal("the pass has survived its gateway")
					} else {
						s.restart()
					}
					time.Sleep(time.Minute)
					s.mustBeUnusable()
					s.mustPass()
					size := float64(len(s.disk))
					sent, uploaded, downloaded := float64(s.sent.Load())/size, float64(s.uploaded.Load())/size, float64(s.downloaded.Load())/size
					s.t.Logf("%s pass: sent %.3f, uploaded %.3f and downloaded %.3f times the disk", pass, sent, uploaded, downloaded)
					if sent > 1.1 || uploaded > 1.1 || downloaded > 0.1 {
						s.t.Error("the interruption costs too much")
					}
				}
				s.mustHold("v", s.disk)
			})
		})
	}
}

func TestPassFollowsItsSource(t *testing.T) {
	RunWorld(t, 3, func(w *SimWorld) {
		s := newPassSite(w, SiteOptions{}, 40)
		t := s.t
		s.disk, s.begin.SourceInUse, s.begin.DiskID = s.disk[:30*passBlock+100], true, "1234"
		if v := s.mustPass(); !v.Import.SourceInUse || v.Import.Unfinished || v.State != "available" {
			t.Fatalf("after a pass from a running source: %+v, %s", v.Import, v.State)
		}
		s.disk, s.begin.SourceInUse = s.disk[:40*passBlock-700], false
		clear(s.disk[passBlock/2 : 9*passBlock])
		s.resetCounts()
		v := s.mustPass()
		if s.mustHold("v", s.disk); v.Import.SourceInUse || v.Snapshots.Count != 1 || s.sent.Load() > 12*passBlock {
			t.Fatalf("after growth and zeros: %+v, %d snapshots, %d bytes sent", v.Import, v.Snapshots.Count, s.sent.Load())
		}

		whole, right := s.disk, s.begin
		for text, mistake := range map[string]func(){
			"not from":   func() { s.begin.Source = "host:/other" },
			"identifier": func() { s.begin.DiskID = "" },
			"smaller":    func() { s.disk = whole[:20*passBlock+1] },
		} {
			mistake()
			MustFailBecause(t, ErrorOf(s.pass(nil)), api.ReasonOtherSource, text)
			s.disk, s.begin = whole, right
		}
		s.begin.Encrypt = true
		MustFailBecause(t, ErrorOf(s.pass(nil)), api.ReasonAlreadyExists, "not encrypted")
		s.begin = right
		s.mustHold("v", whole)

		// A broken pipe shows only at its end.
		p, err := s.via.BeginImport(s.ctx, "v", s.begin)
		NoError(t, err)
		_, err = s.via.SendPass(s.ctx, p, api.CreateVolume{}, diskimage.ReadRaw(bytes.NewReader(whole), passBlock), nil)
		MustFailBecause(t, err, api.ReasonOtherSource, "smaller")
		s.mustBeUnusable()

		s.disk, s.begin.NewSource = whole[:20*passBlock+1], true
		s.mustPass()
		s.mustHold("v", s.disk)

		// Lost and corrupt digests cost a full pass.
		for i := range 4 {
			s.restart()
			damaged := s.bucket.Backup()
			if key := digestKeys(s.bucket)[i%2]; i < 2 {
				delete(damaged, key)
			} else {
				damaged[key] = append([]byte{}, damaged[key]...)
				damaged[key][len(damaged[key])-1]++
			}
			s.bucket.RollBack(damaged)
			clear(s.disk[(10+i)*passBlock:][:passBlock])
			s.scribble(i*passBlock, 1)
			s.mustPass()
			s.mustHold("v", s.disk)
		}
	})
}

func TestPassRefusesWhatHostsUseOrHaveWritten(t *testing.T) {
	RunWorld(t, 4, func(w *SimWorld) {
		s := newPassSite(w, SiteOptions{Nodes: 3}, 32)
		t, ctx, c := s.t, s.ctx, s.via
		NoError(t, ErrorOf(c.CreateVolume(ctx, api.CreateVolume{Name: "plain", SizeBytes: 1 << 20})))
		MustFailBecause(t, ErrorOf(c.BeginImport(ctx, "plain", s.begin)), api.ReasonAlreadyExists, "--update")

		s.begin.CreateVolume = api.CreateVolume{Target: IQN, LUN: new(0), Protected: true, Labels: &api.Labels{"a": "b"}}
		v := s.mustPass()
		if !v.Protected || v.Labels["a"] != "b" || len(v.Mappings) != 1 {
			t.Fatalf("the first pass has left %+v", v)
		}
		s.begin.CreateVolume = api.CreateVolume{}
		MustFailBecause(t, ErrorOf(s.pass(nil)), api.ReasonVolumeProtected, "")
		NoError(t, ErrorOf(c.UnprotectVolume(ctx, "v")))
		MustFailBecause(t, ErrorOf(s.pass(nil)), api.ReasonVolumeMapped, "")

		session, err := w.NewHost(Initiator).Login(s.Nodes[0], IQN)
		NoError(t, err)
		d, err := session.Attach(0)
		NoError(t, err)
		d.MustFill('h')
		NoError(t, c.UnmapLUN(ctx, IQN, 0))
		s.restart()
		MustFailBecause(t, ErrorOf(s.pass(nil)), api.ReasonVolumeWritten, v.Import.Snapshot)
		s.mustHold("v", slices.Concat(bytes.Repeat([]byte{'h'}, 8192), s.disk[8192:]))

		// A revert undoes a test of the guest. Every node takes a pass.
		NoError(t, ErrorOf(s.via.RevertVolume(ctx, "v", api.RevertVolume{Snapshot: v.Import.Snapshot})))
		for i, n := range s.Nodes {
			s.via = n.Client
			s.scribble((i+1)*passBlock, 1)
			s.resetCounts()
			if v = s.mustPass(); s.sent.Load() > 2*passBlock {
				t.Fatalf("a pass at %s has sent %d bytes", n.Name, s.sent.Load())
			}
		}
		s.mustHold("v", s.disk)

		NoError(t, s.via.DeleteSnapshot(ctx, "v", v.Import.Snapshot))
		time.Sleep(time.Minute)
		MustFailBecause(t, ErrorOf(s.pass(nil)), api.ReasonAlreadyExists, "--update")
		if left := digestKeys(s.bucket); len(left) > 0 {
			t.Fatalf("the digests outlive their snapshot: %v", left)
		}
	})
}

func TestPassSurvivesItsOwnerAndYieldsToALaterOne(t *testing.T) {
	RunWorld(t, 5, func(w *SimWorld) {
		s := newPassSite(w, SiteOptions{Nodes: 3, Keys: passKeys}, 96)
		t, v := s.t, s.mustPass()
		i := slices.IndexFunc(s.Nodes, func(n *SimNode) bool { return n.Gateway().Parts.Catalog.State().Node.String() == v.Owner })
		s.via = s.Nodes[(i+1)%3].Client
		s.scribble(0, len(s.disk))
		NoError(t, ErrorOf(s.pass(func() error { s.Nodes[i].Isolate(true); return nil })))
		s.Nodes[i].Mend()
		s.mustHold("v", s.disk)

		later := slices.Clone(s.disk)
		s.scribble(0, len(s.disk))
		_, err := s.pass(func() error {
			s.disk = later
			return ErrorOf(s.pass(nil))
		})
		if err == nil || !strings.Contains(err.Error(), "replaced") {
			t.Fatalf("the earlier of two imports: %v", err)
		}
		s.mustHold("v", later)

		NoError(t, s.via.DeleteVolume(s.ctx, "v", api.DeleteVolume{Purge: true}))
		if left := digestKeys(s.bucket); len(left) > 0 {
			t.Fatalf("the digests outlive their volume: %v", left)
		}
	})
}

// Each round crashes the gateway at a later request to the bucket. The volume must then be unusable,
// or hold one of the two disks.
func TestCrashAtAnyRequestOfAPass(t *testing.T) {
	RunWorld(t, 6, func(w *SimWorld) {
		s := newPassSite(w, SiteOptions{}, 16)
		s.mustPass()
		for at, crashed := int64(1), true; crashed; at += int64(testtier.Long.Pick(5, 1)) {
			before := slices.Clone(s.disk)
			s.scribble(int(at%15)*passBlock, passBlock+1)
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
			v, err := s.via.Volume(s.ctx, "v")
			if NoError(s.t, err); !v.Import.Unfinished {
				s.mustHold("v", s.disk)
				continue
			}
			s.mustBeUnusable()
			if at%2 == 0 { // the earlier disk must come back too, although some blocks are as they were
				s.disk = before
			}
			s.mustPass()
			s.mustHold("v", s.disk)
		}
	})
}

func TestUnfinishedPassIsNeverAWholeDisk(t *testing.T) {
	RunWorld(t, 7, func(w *SimWorld) {
		s, mirror := newPassSite(w, SiteOptions{}, 64), w.NewBucket("second")
		t, ctx, c := s.t, s.ctx, s.via
		NoError(t, ErrorOf(c.AddMirror(ctx, api.AddMirror{Name: "m", URL: mirror.URL})))
		s.begin.HistorySeconds = 3600
		s.interrupt()
		MustFailBecause(t, ErrorOf(c.CancelImport(ctx, "v")), api.ReasonImportUnfinished, "volume delete")
		time.Sleep(time.Minute)
		other := w.NewSite("b", SiteOptions{Bucket: mirror})
		restore := api.RestoreVolume{From: mirror.URL, Volume: "v", Force: true}
		MustFailBecause(t, ErrorOf(other.Client().RestoreVolume(ctx, restore)), api.ReasonImportUnfinished, "")

		s.mustPass()
		first := slices.Clone(s.disk)
		NoError(t, ErrorOf(c.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "often", Volumes: []string{"v"}, EverySeconds: 60, Keep: 100}})))
		time.Sleep(time.Minute)
		before := time.Now()
		time.Sleep(time.Minute)
		s.scribble(0, len(s.disk))
		s.interrupt()
		time.Sleep(5 * time.Minute)
		during := time.Now()
		time.Sleep(time.Minute)
		s.mustBeUnusable()
		NoError(t, ErrorOf(c.CancelImport(ctx, "v")))
		s.mustHold("v", first)
		s.interrupt()
		time.Sleep(time.Minute)
		duringResumed := time.Now()
		time.Sleep(time.Minute)
		s.mustPass()
		for _, at := range []time.Time{during, duringResumed} {
			MustFailBecause(t, ErrorOf(c.CloneVolume(ctx, "v", api.CloneVolume{Name: "c", At: &at})), api.ReasonNotInHistory, "")
		}
		NoError(t, ErrorOf(c.CloneVolume(ctx, "v", api.CloneVolume{Name: "c", At: &before})))
		s.mustHold("c", first)
		all, err := c.Snapshots(ctx, "v")
		NoError(t, err)
		for _, x := range all {
			if !x.Deleted {
				s.mustHold("v@"+x.Name, Either(x.Created.After(duringResumed), s.disk, first))
			}
		}

		// The mirror alone knows that the next pass is unfinished, and has the disk before it.
		second := slices.Clone(s.disk)
		s.scribble(0, len(s.disk))
		s.interrupt()
		NoError(t, ErrorOf(c.WaitMirror(ctx, "m", api.WaitMirror{})))
		s.Wipe()
		s.via = other.Client()
		NoError(t, ErrorOf(s.via.RestoreVolume(ctx, restore)))
		s.mustBeUnusable()
		MustFailBecause(t, ErrorOf(s.pass(nil)), api.ReasonOtherSource, "restored")
		NoError(t, ErrorOf(s.via.CancelImport(ctx, "v")))
		s.mustHold("v", second)
		s.begin.NewSource = true
		s.mustPass()
		s.mustHold("v", s.disk)
	})
}

func TestPassNeedsItsFormatLevel(t *testing.T) {
	RunWorld(t, 8, func(w *SimWorld) {
		s := newPassSite(w, SiteOptions{Level: 5}, 1)
		MustFailBecause(s.t, ErrorOf(s.pass(nil)), api.ReasonUpgradeIncomplete, "upgrade finalize")
	})
}

func TestTokensUpdateKeepsTheEarlierDisk(t *testing.T) {
	RunWorld(t, 9, func(w *SimWorld) {
		s := newPassSite(w, SiteOptions{Nodes: 3, Configure: func(c *config.Config) { c.DeletionDelay = DeletionDelay }}, 16)
		v, delayed := s.mustPass(), &DelayedSite{WorldSite: s.WorldSite, T: s.t, Socket: s.via}
		token := s.NewToken(api.CreateAccessToken{Name: "admin", Role: api.RoleAdmin})
		scoped := s.NewToken(api.CreateAccessToken{Name: "scoped", Role: api.RoleOperator, Scope: api.Scope{Prefix: "v"}})
		delayed.Call(scoped, "POST /v1/volumes/v/import", s.begin, api.ReasonOutOfScope)

		first := slices.Clone(s.disk)
		clear(s.disk)
		p, err := s.via.BeginImport(s.ctx, "v", s.begin)
		NoError(s.t, err)
		var delta bytes.Buffer
		NoError(s.t, diskimage.WriteDelta(s.ctx, &delta, diskimage.ReadRaw(bytes.NewReader(s.disk), int64(len(s.disk))), func(ctx context.Context, at int64) ([]byte, int64, error) {
			d, err := s.via.ImportDigests(ctx, "v", p.Pass, at)
			return d.Digests, d.End, err
		}))
		n := s.Nodes[slices.IndexFunc(s.Nodes, func(n *SimNode) bool { return n.Gateway().Parts.Catalog.State().Node.String() != v.Owner })]
		reply, r := httptest.NewRecorder(), httptest.NewRequestWithContext(s.ctx, "PUT", "/v1/volumes/v/image?format=delta&pass="+p.Pass, &delta)
		r.Header.Set("Authorization", "Bearer "+token)
		n.Gateway().Parts.RemoteHandler().ServeHTTP(reply, r)
		s.mustHold("v", s.disk)

		// Nor does an unfinished pass let a token purge the volume at once.
		NoError(s.t, ErrorOf(s.via.BeginImport(s.ctx, "v", s.begin)))
		delayed.Call(token, "DELETE /v1/volumes/v", api.DeleteVolume{Purge: true}, "")
		kept := "v." + v.Import.Snapshot
		delayed.WantTrash("v", kept)
		NoError(s.t, ErrorOf(s.via.UndeleteVolume(s.ctx, kept, api.UndeleteVolume{})))
		s.mustHold(kept, first)
	})
}

func TestRebuildKeepsAnUnfinishedPassUnusable(t *testing.T) {
	RunWorld(t, 10, func(w *SimWorld) {
		s := newPassSite(w, SiteOptions{Keys: passKeys}, 32)
		s.begin.Labels, s.begin.HistorySeconds = &api.Labels{"a": "b"}, 3600
		s.mustPass()
		first := slices.Clone(s.disk)
		s.scribble(0, len(s.disk))
		s.interrupt()
		time.Sleep(5 * time.Minute)
		s.Wipe()
		time.Sleep(10 * time.Minute)
		s.via = w.NewSite("b", s.Options).Client()
		NoError(s.t, ErrorOf(s.via.PromoteSite(s.ctx, api.PromoteSite{Rebuild: &api.RebuildSite{}})))
		s.mustBeUnusable()
		v, err := s.via.CancelImport(s.ctx, "v")
		if NoError(s.t, err); v.Labels["a"] != "b" {
			s.t.Fatalf("the labels are %v", v.Labels)
		}
		s.mustHold("v", first)
	})
}

func TestDigestsFollowAMirrorSwitch(t *testing.T) {
	RunWorld(t, 11, func(w *SimWorld) {
		s, mirror := newPassSite(w, SiteOptions{}, 32), w.NewBucket("second")
		t, ctx, c := s.t, s.ctx, s.via
		NoError(t, ErrorOf(c.AddMirror(ctx, api.AddMirror{Name: "m", URL: mirror.URL, ChangeMirror: api.ChangeMirror{DeleteAfterSeconds: new(0.0)}})))
		s.mustPass()
		s.scribble(0, 1)
		s.mustPass()
		time.Sleep(20 * time.Minute)
		if got, want := digestKeys(mirror), digestKeys(s.bucket); !slices.Equal(got, want) || len(want) != 2 {
			t.Fatalf("the mirror has the digests %v, and its source %v", got, want)
		}
		s.scribble(0, 1)
		s.scribble(len(s.disk)-1, 1)
		s.resetCounts()
		NoError(t, ErrorOf(s.pass(func() error { return ErrorOf(c.SwitchToMirror(ctx, "m", api.SwitchToMirror{})) })))
		if s.mustHold("v", s.disk); s.sent.Load() > 3*passBlock {
			t.Fatalf("the pass has sent %d bytes", s.sent.Load())
		}
		all, err := c.Operations(ctx)
		if !slices.ContainsFunc(all.Items, func(op api.Operation) bool { return op.Kind == "repoint" && op.Done == 1 && op.Total == 1 }) {
			t.Fatalf("the switch has reported no progress: %+v (%v)", all.Items, err)
		}
	})
}
