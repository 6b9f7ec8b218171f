package testsite

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// ChurnSite is a site that a platform uses.
type ChurnSite struct {
	*WorldSite
	T *testing.T
}

func RunChurnSite(t *testing.T, o SiteOptions, test func(t *testing.T, s ChurnSite)) {
	RunWorld(t, 1, func(w *SimWorld) {
		o.Bucket = w.NewBucket("first")
		test(w.T, ChurnSite{w.NewSite("a", o), w.T})
	})
}

// Engine waits until a node serves the volume.
func (s ChurnSite) Engine(name string) (found *cache.Volume, _ error) {
	err := RetrySimulated(func() error {
		for _, n := range s.Nodes {
			if g := n.Gateway(); g != nil {
				if entry := new(g.Parts.Catalog.State()).Volume(name); entry != nil {
					if found = g.Parts.Volumes.Load().Engine(entry.ID); found != nil && found.Serving() == nil {
						return nil
					}
				}
			}
		}
		return fmt.Errorf("volume %s is not served", name)
	})
	return found, err
}

func (s ChurnSite) Write(name string, block int, fill byte) error {
	v, err := s.Engine(name)
	if err != nil {
		return err
	}
	l, err := v.Reserve(s.T.Context(), int64(block)*4096, 4096)
	if err != nil {
		return err
	}
	for _, b := range l.Buffers() {
		copy(b, bytes.Repeat([]byte{fill}, len(b)))
	}
	return l.Commit(s.T.Context(), false)
}

func (s ChurnSite) Verify(name string, block int, fill byte) error {
	v, err := s.Engine(name)
	if err != nil {
		return err
	}
	b, err := v.Read(s.T.Context(), int64(block)*4096, 4096)
	if err != nil {
		return err
	}
	defer b.Release()
	if bytes.Count(bytes.Join(b.Buffers(), nil), []byte{fill}) != 4096 {
		return fmt.Errorf("block %d of volume %s does not hold %d", block, name, fill)
	}
	return nil
}

func (s ChurnSite) Create(name string) error {
	return ErrorOf(s.Client().CreateVolume(s.T.Context(), api.CreateVolume{Name: name, SizeBytes: 1 << 20, Encrypt: s.Options.Keys != nil}))
}

func (s ChurnSite) Snapshot(name string) error {
	return ErrorOf(s.Client().CreateSnapshot(s.T.Context(), name, api.CreateSnapshot{Name: "s"}))
}

func (s ChurnSite) Clone(parent, name string) error {
	return ErrorOf(s.Client().CloneVolume(s.T.Context(), parent, api.CloneVolume{Snapshot: "s", Name: name}))
}

func (s ChurnSite) Purge(name string) error {
	return s.Client().DeleteVolume(s.T.Context(), name, api.DeleteVolume{Purge: true})
}

// Image makes the volume "image", with 1 in its first block, and its snapshot.
func (s ChurnSite) Image() {
	NoError(s.T, errors.Join(s.Create("image"), s.Write("image", 0, 1), s.Snapshot("image")))
}

// Each runs n requests, many at a time.
func (s ChurnSite) Each(n int, f func(i int) error) {
	s.T.Helper()
	var all errgroup.Group
	all.SetLimit(100)
	for i := range n {
		all.Go(func() error { return f(i) })
	}
	NoError(s.T, all.Wait())
}

// Memory returns the live heap and stacks, without the world's log.
func (s ChurnSite) Memory() int64 {
	for _, text := range []*simText{&s.W.traced, &s.W.logged} {
		text.mu.Lock()
		text.text = bytes.Buffer{}
		text.mu.Unlock()
	}
	emptyPools()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc + m.StackInuse)
}

// Footprint is what must level off, by name.
type Footprint map[string]int64

// Keys lists a bucket.
func (s ChurnSite) Keys(b *SimBucket, prefix string) (all []objectstore.Info) {
	for after := ""; ; after = all[len(all)-1].Key {
		page, err := b.Raw().List(s.T.Context(), prefix, after, 1000)
		if NoError(s.T, err); len(page) == 0 {
			return all
		}
		all = append(all, page...)
	}
}

// Measure subtracts the bucket's content from the memory, which holds it.
func (s ChurnSite) Measure() Footprint {
	g := s.Nodes[0].Gateway()
	f := Footprint{"volumes": int64(len(g.Parts.Volumes.Load().All()))}
	for _, o := range s.Keys(s.Options.Bucket, "") {
		f["objects"]++
		f["bucket bytes"] += o.Size
		if volumelog.ParseKey(o.Key).Tombstone {
			f["tombstones"]++
		}
	}
	image, err := s.Engine("image")
	NoError(s.T, err)
	file, err := catalog.Encode(g.Parts.Catalog.State())
	NoError(s.T, err)
	f["pins"], f["catalogue bytes"], f["memory"] = int64(len(image.Pins())), int64(len(file)), s.Memory()-f["bucket bytes"]
	return f
}

func Generation(i int) string { return fmt.Sprint("g", i) }

// Restore replaces generation i with its clone, as a platform restores a disk.
func (s ChurnSite) Restore(i int, how api.DeleteVolume) {
	s.T.Helper()
	old := Generation(i)
	NoError(s.T, errors.Join(s.Write(old, i, byte(i+1)), s.Snapshot(old), s.Clone(old, Generation(i+1)), s.Client().DeleteVolume(s.T.Context(), old, how)))
}

func (s ChurnSite) VerifyGeneration(n int) {
	s.T.Helper()
	s.Each(n, func(i int) error { return s.Verify(Generation(n), i, byte(i+1)) })
}

func (s ChurnSite) Schedule(selection api.VolumeSelection, every float64, keep int, history float64) error {
	spec := api.ScheduleSpec{Name: "auto", Select: &selection, EverySeconds: every, Keep: keep, HistorySeconds: history}
	return ErrorOf(s.Client().CreateSchedule(s.T.Context(), api.CreateSchedule{ScheduleSpec: spec, Replace: true}))
}

func (s ChurnSite) Label(name string, labels api.Labels) error {
	return ErrorOf(s.Client().ChangeLabels(s.T.Context(), name, api.ChangeLabels{Set: labels}))
}

// AwaitCover waits until a volume has that many snapshots and seconds of history.
func (s ChurnSite) AwaitCover(name string, snapshots int, history float64) {
	s.T.Helper()
	NoError(s.T, RetrySimulated(func() error {
		v, err := s.Client().Volume(s.T.Context(), name)
		if err == nil && (v.Snapshots.Count != snapshots || v.History.Seconds != history) {
			return fmt.Errorf("volume %s has %d snapshots and %v s of history", name, v.Snapshots.Count, v.History.Seconds)
		}
		return err
	}))
}

func (s ChurnSite) Schedules() []api.Schedule {
	all, err := s.Client().Schedules(s.T.Context())
	NoError(s.T, err)
	return all
}

func (s ChurnSite) ID(name string) uuid.UUID {
	v, err := s.Engine(name)
	NoError(s.T, err)
	return v.ID()
}

// WantKept gives expiry the time for several runs.
func (s ChurnSite) WantKept(b *SimBucket, ids ...uuid.UUID) {
	s.T.Helper()
	time.Sleep(90 * time.Second)
	for _, id := range ids {
		NoError(s.T, ErrorOf(b.Raw().Head(s.T.Context(), "volumes/"+id.String()+"/tombstone")))
	}
}

// AwaitExpiry waits until no key of a bucket names any of the volumes.
func (s ChurnSite) AwaitExpiry(b *SimBucket, ids ...uuid.UUID) {
	s.T.Helper()
	for began := time.Now(); ; time.Sleep(5 * time.Second) {
		left := slices.DeleteFunc(s.Keys(b, ""), func(o objectstore.Info) bool {
			return !slices.ContainsFunc(ids, func(id uuid.UUID) bool { return strings.Contains(o.Key, id.String()) })
		})
		if len(left) == 0 {
			return
		} else if time.Since(began) > time.Hour {
			s.T.Fatalf("%s keeps %v", b.URL, left)
		}
	}
}

func (s ChurnSite) AddMirror() *SimBucket {
	far := s.W.NewBucket("far")
	NoError(s.T, ErrorOf(s.Client().AddMirror(s.T.Context(), api.AddMirror{Name: "far", URL: far.URL, ChangeMirror: api.ChangeMirror{DeleteAfterSeconds: new(60.0)}})))
	NoError(s.T, ErrorOf(s.Client().WaitMirror(s.T.Context(), "far", api.WaitMirror{})))
	return far
}
