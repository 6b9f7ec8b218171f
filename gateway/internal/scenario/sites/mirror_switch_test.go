package sites

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// mirroredSite is a site in simulated time with the mirror "second", which is also 30 ms away.
type mirroredSite struct {
	*SimSite
	toMirror *SiteLink
	names    []string
}

// newMirroredSite has encrypted volumes that hold 'a'. Every second one is a clone of v0 or of a clone.
func newMirroredSite(t *testing.T, volumes int) *mirroredSite {
	s := &mirroredSite{SimSite: NewSimSite(t, objectstore.NewMem())}
	s.toMirror = LinkTo(t, objectstore.NewMem())
	for i := range volumes {
		name := fmt.Sprint("v", i)
		if i%2 == 1 {
			s.clone(fmt.Sprint("v", i/2%2), name)
			continue
		}
		CreateVolume(t, s.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20, BlockSize: 4096, Encrypt: true})
		s.Write(name, 'a')
		s.names = append(s.names, name)
	}
	NoError(t, ErrorOf(s.AddMirror(t.Context(), api.AddMirror{Name: "second", URL: s.toMirror.URL()})))
	NoError(t, ErrorOf(s.WaitMirror(t.Context(), "second", api.WaitMirror{TimeoutSeconds: 600})))
	return s
}

func (s *mirroredSite) clone(parent, name string) {
	NoError(s.T, ErrorOf(s.CloneVolume(s.T.Context(), parent, api.CloneVolume{Name: name})))
	s.names = append(s.names, name)
}

// collect also writes a checkpoint.
func (s *mirroredSite) collect(name string) {
	NoError(s.T, ErrorOf(s.Named(name).Engine().Collect(s.T.Context(), cache.CollectOptions{Grace: cache.NoGrace})))
}

func (s *mirroredSite) loseBucket() { NoError(s.T, s.Link.Bucket.Close()) }

// switchAll returns the simulated time of a switch, and its requests to the mirror.
func (s *mirroredSite) switchAll(r api.SwitchToMirror) (time.Duration, int64) {
	s.T.Helper()
	began, before := time.Now(), s.toMirror.Requests.Load()
	done, err := s.SwitchToMirror(s.T.Context(), "second", r)
	if err != nil || len(done.Volumes) != len(s.names) {
		s.T.Fatalf("switched %d of %d volumes: %v", len(done.Volumes), len(s.names), err)
	}
	took, sent := time.Since(began), s.toMirror.Requests.Load()-before
	s.T.Logf("%d volumes: %s, %d requests", len(s.names), took, sent)
	return took, sent
}

// wantInMirror collects garbage, and then restores every volume at another site.
func (s *mirroredSite) wantInMirror(letters string) {
	s.T.Helper()
	ctx := s.T.Context()
	NoError(s.T, s.Drain(ctx))
	for _, name := range s.names {
		s.collect(name)
	}
	StopNode(s.T, s.Node)
	other := NewSimSite(s.T, s.toMirror.Bucket)
	for _, name := range s.names {
		NoError(s.T, ErrorOf(other.RestoreVolume(ctx, api.RestoreVolume{From: other.Link.URL(), Volume: s.id(name)})))
		other.Holds(name, 'a')
		WantLetters(s.T, other.Named(name), letters)
	}
}

func (s *mirroredSite) id(name string) string {
	state := s.Parts.Catalog.State()
	return state.Volume(name).ID.String()
}

// Time is simulated, so the limits count rounds of requests.
func TestFleetSwitchesInParallel(t *testing.T) {
	testtier.System.Only(t)
	volumes := 32
	if testtier.Long.On() {
		volumes = 200
	}
	for bucket, each := range map[string]time.Duration{"lost": 100 * time.Millisecond, "intact": 300 * time.Millisecond, "emptied": 300 * time.Millisecond} {
		t.Run(bucket, func(t *testing.T) {
			Simulated(t, func(t *testing.T) {
				s := newMirroredSite(t, volumes)
				if bucket == "lost" {
					s.loseBucket()
				} else if bucket == "emptied" {
					s.EmptyBucket()
				}
				for _, name := range s.names {
					WriteLetter(t, s.Named(name), 'b')
				}
				time.Sleep(10 * time.Second) // uploads begin to fail, or to arrive in the emptied bucket
				limit := 20*time.Second + time.Duration(volumes)*each
				if took, _ := s.switchAll(api.SwitchToMirror{}); took > limit {
					t.Errorf("the switch took %s, want at most %s", took, limit)
				}
				s.wantInMirror("b")
			})
		})
	}
}

func TestSwitchMakesNoRequestPerObject(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		requests := func(objects uint64) int64 {
			s := newMirroredSite(t, 1)
			for i := range objects {
				WriteBlocks(t, s.Named("v0").Medium(), 2+i, []byte(strings.Repeat("x", 4096)))
				uploaded(t, s.Node, "v0")
			}
			s.clone("v0", "clone")
			s.collect("v0")
			WaitMirror(t, s.Node)
			s.loseBucket()
			_, sent := s.switchAll(api.SwitchToMirror{})
			return sent
		}
		if few, many := requests(20), requests(200); many > few+20 {
			t.Errorf("%d requests for 20 objects, and %d for 200", few, many)
		}
	})
}

// Only a snapshot of v0 and the two clones still need the object.
func TestSwitchFindsAnOldObjectMissing(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		ctx, s := t.Context(), newMirroredSite(t, 4)
		s.Write("v0", 'b')
		s.collect("v0")
		WaitMirror(t, s.Node)
		s.loseBucket()
		NoError(t, s.toMirror.Delete(ctx, volumelog.LogKey(s.Named("v0").ID, volumelog.Position{Epoch: 1, Seq: 1})))
		_, err := s.SwitchToMirror(ctx, "second", api.SwitchToMirror{})
		WantCode(t, err, api.CodeConflict, "nothing was switched, because the mirror lacks uploaded data of 3 volumes")
	})
}

func TestInterruptedSwitchIsRepeated(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		s := newMirroredSite(t, 8)
		s.loseBucket()
		for _, name := range s.names {
			WriteLetter(t, s.Named(name), 'b')
		}
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		s.Parts.Repoint.Event = func(string, string, uuid.UUID, string) { interrupt() } // at the first commit
		first, err := s.SwitchToMirror(ctx, "second", api.SwitchToMirror{})
		if err == nil || !strings.Contains(err.Error(), "repeat the command") {
			t.Fatalf("%+v, %v", first, err)
		}
		s.Restart()
		rest, err := s.SwitchToMirror(t.Context(), "second", api.SwitchToMirror{})
		if err != nil || len(first.Volumes)+len(rest.Volumes) != len(s.names) {
			t.Fatalf("switched %v, and then %v: %v", first.Volumes, rest.Volumes, err)
		}
		s.wantInMirror("b")
	})
}

// The mirror lacks a clone and its clone, and a wrong clock has dated each before its parent.
func TestSwitchOrdersClonesByAncestry(t *testing.T) {
	for _, bucket := range []string{"lost", "intact"} {
		t.Run(bucket, func(t *testing.T) {
			Simulated(t, func(t *testing.T) {
				s := newMirroredSite(t, 1)
				s.toMirror.DelayVolumes()
				s.clone("v0", "child")
				s.clone("child", "grandchild")
				NoError(t, ErrorOf(s.Parts.Catalog.Update(func(state *catalog.State) error {
					for i, name := range s.names {
						state.Volume(name).Created = time.Now().Add(-time.Duration(i) * time.Hour)
					}
					return nil
				})))
				time.Sleep(time.Minute)
				if bucket == "lost" {
					s.loseBucket()
				}
				s.toMirror.Heal()
				s.switchAll(api.SwitchToMirror{AllowLoss: bucket == "lost"})
				s.wantInMirror("")
			})
		})
	}
}

func TestSwitchNamesAVolumeWhoseKeyIsLost(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		ctx, s := t.Context(), newMirroredSite(t, 2)
		s.toMirror.DelayVolumes()
		v := CreateVolume(t, s.Node, api.CreateVolume{Name: "late", SizeBytes: 1 << 20, BlockSize: 4096, Encrypt: true})
		s.Write("late", 'a')
		uploaded(t, s.Node, "late")
		time.Sleep(time.Minute)
		s.loseBucket()
		s.Write("late", 'b')
		s.Restart()
		s.toMirror.Heal()

		for _, allowLoss := range []bool{false, true} {
			_, err := s.SwitchToMirror(ctx, "second", api.SwitchToMirror{AllowLoss: allowLoss})
			WantCode(t, err, api.CodeConflict, "nothing was switched")
			WantCode(t, err, api.CodeConflict, "late: the mirror lacks its data key")
		}
		if _, err := s.Named("late").Engine().BridgeGapIn(ctx, s.toMirror); !errors.Is(err, volumelog.ErrKeyMissing) {
			t.Errorf("a bridge without the key: %v", err)
		}
		if stored, err := s.toMirror.List(ctx, "volumes/"+v.ID.String(), "", 10); err != nil || len(stored) > 0 {
			t.Errorf("the mirror has %v: %v", stored, err)
		}
		s.Holds("late", 'b')
		NoError(t, s.DeleteVolume(ctx, "late", api.DeleteVolume{Lost: true}))
		s.switchAll(api.SwitchToMirror{})
		s.wantInMirror("")
	})
}

// loseBucketInRollback rolls v0 back to snapshot "s". Once the rollback is uploaded, the bucket fails for
// good at the nth request for a key that contains part.
func (s *mirroredSite) loseBucketInRollback(part string, nth int32) {
	var logged, lost atomic.Bool
	var matches atomic.Int32
	s.Link.Intercept(func(op objectstore.Op, key string) error {
		if op == objectstore.OpPut && strings.Contains(key, "/log/") {
			logged.Store(true)
		}
		if op == objectstore.OpGet && logged.Load() && strings.Contains(key, part) && matches.Add(1) == nth {
			lost.Store(true)
		}
		if lost.Load() {
			return objectstore.ErrTransient
		}
		return nil
	})
	ctx, cancel := context.WithTimeout(s.T.Context(), 5*time.Second)
	defer cancel()
	err := s.Named("v0").Engine().Rollback(ctx, "s")
	if time.Sleep(time.Minute); !lost.Load() {
		s.T.Fatalf("the rollback read no %s: %v", part, err)
	}
}

// The mirror lacks the rollback and the writes before it. The owner has the old map, or part of the new one.
func TestSwitchDuringAMapReload(t *testing.T) {
	for name, c := range map[string]struct {
		lostAt         string
		nth            int32
		privateExtents int
		whole          bool // the node has the snapshot's map by then
	}{
		"before the load": {lostAt: "/snapshot", nth: 1},
		"private map":     {lostAt: "checkpoint-part", nth: 1},
		"shared map":      {lostAt: "checkpoint-part", nth: 1, privateExtents: 1},
		"fetched layer":   {lostAt: "checkpoint-part", nth: 2, privateExtents: 1, whole: true},
	} {
		for _, mirrored := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s/snapshot mirrored=%v", name, mirrored), func(t *testing.T) {
				Simulated(t, func(t *testing.T) {
					WorldOf(t).PrivateExtents = c.privateExtents
					ctx, s := t.Context(), newMirroredSite(t, 1)
					CreateVolume(t, s.Node, api.CreateVolume{Name: "other", SizeBytes: 1 << 20, BlockSize: 4096})
					s.Write("other", 'a')
					uploaded(t, s.Node, "other")
					if WaitMirror(t, s.Node); !mirrored {
						s.toMirror.DelayVolumes()
					}
					WriteLetter(t, s.Named("v0"), 'b')
					NoError(t, ErrorOf(s.CreateSnapshot(ctx, "v0", api.CreateSnapshot{Name: "s"})))
					if uploaded(t, s.Node, "v0"); mirrored {
						WaitMirror(t, s.Node)
						s.toMirror.DelayVolumes()
					}
					NoError(t, s.Named("v0").Engine().Deallocate(ctx, []cache.Range{{Len: 1 << 20}}, false))
					s.collect("v0") // the node no longer has the snapshot's layers
					s.Write("v0", 'c')
					uploaded(t, s.Node, "v0")
					s.toMirror.Cut("volumes/")
					s.Restart() // the mirror's queue is lost
					time.Sleep(time.Second)
					s.loseBucketInRollback(c.lostAt, c.nth)
					s.toMirror.Heal()
					if !mirrored && !c.whole {
						limited, cancel := context.WithTimeout(ctx, 5*time.Minute)
						defer cancel()
						_, err := s.SwitchToMirror(limited, "second", api.SwitchToMirror{AllowLoss: true})
						WantCode(t, err, api.CodeConflict, "nothing was switched")
						WantCode(t, err, api.CodeConflict, "v0: neither this node nor the mirror has its whole map")
						NoError(t, s.DeleteVolume(ctx, "v0", api.DeleteVolume{Lost: true}))
						s.names = []string{"other"}
						s.switchAll(api.SwitchToMirror{AllowLoss: true})
						return
					}
					s.names = append(s.names, "other")
					s.switchAll(api.SwitchToMirror{AllowLoss: true})
					if s.Holds("v0", 'a'); !mirrored { // only the lost bucket had b
						if err := s.Drain(ctx); err == nil || !strings.Contains(err.Error(), "volume v0: bucket damaged") {
							t.Errorf("the loss is not reported: %v", err)
						}
						return
					}
					s.names = s.names[:1]
					WriteLetter(t, s.Named("v0"), 'd')
					s.wantInMirror("bd")
				})
			})
		}
	}
}

// In an emptied bucket, every clone looks like one whose creation was interrupted.
func TestEmptiedBucketCancelsNoClone(t *testing.T) {
	for _, clone := range []string{"live", "unmirrored", "deleted", "purged"} {
		t.Run(clone, func(t *testing.T) {
			Simulated(t, func(t *testing.T) {
				ctx, s := t.Context(), newMirroredSite(t, 4) // v1 is a clone of v0, and v3 of v1
				id := s.Named("v1").ID
				switch clone {
				case "unmirrored":
					NoError(t, s.RemoveMirror(ctx, "second"))
				case "deleted", "purged":
					NoError(t, s.DeleteVolume(ctx, "v1", api.DeleteVolume{Purge: clone == "purged"}))
					s.names = []string{"v0", "v2", "v3"}
					time.Sleep(time.Minute)
				}
				s.EmptyBucket()
				parent := s.Named("v0").Engine()
				NoError(t, parent.ReleaseClones(ctx))
				if remains, err := volumelog.ReadRemains(ctx, s.Link, id); remains != nil || err != nil {
					t.Fatalf("the clone was purged: %v", err)
				}
				if n := parent.SnapshotSummary().Clones; n != 1 {
					t.Fatalf("the parent has %d clones", n)
				}
				if clone != "unmirrored" {
					s.Write("v0", 'a')
					time.Sleep(10 * time.Minute)
					s.switchAll(api.SwitchToMirror{})
					s.wantInMirror("")
				}
			})
		})
	}
}

// The mirror is the bucket of the site that the volume was restored from, which has written on.
func TestSwitchSparesAFormerSitesWrites(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		ctx, former := t.Context(), newMirroredSite(t, 1)
		NoError(t, former.RemoveMirror(ctx, "second"))
		s := NewSimSite(t, former.toMirror.Bucket)
		NoError(t, ErrorOf(s.RestoreVolume(ctx, api.RestoreVolume{From: s.Link.URL(), Volume: "v0", Force: true})))
		former.Write("v0", 'b')
		s.Write("v0", 'c')
		NoError(t, ErrorOf(s.AddMirror(ctx, api.AddMirror{Name: "back", URL: former.Link.URL(), Force: true})))
		_, err := s.SwitchToMirror(ctx, "back", api.SwitchToMirror{AllowLoss: true})
		if err == nil || !strings.Contains(err.Error(), "the mirror has another history") {
			t.Errorf("the switch returned %v", err)
		}
		NoError(t, former.Named("v0").Engine().CheckOwner(ctx))
	})
}
