package modeltest

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// standbyNode is the index of the node at the second site.
const standbyNode = 2

var standbySteps = []step{
	{"standby catches up", 8, (*world).catchUp},
	{"restart the standby", 1, (*world).restartStandby},
	{"drill", 4, (*world).drill},
	{"promote", 2, (*world).promote},
}

// openStandby starts the second site, which follows a bucket.
func (w *world) openStandby(follows *store) {
	w.standby = w.newNode(standbyNode, follows, vfs.NewMem(), homemap.NewMem())
}

func (w *world) restartStandby(*volume) {
	disk, maps := w.halt(w.standby, w.rng.IntN(4) > 0)
	w.standby = w.newNode(standbyNode, w.standby.link.store, disk, maps)
	for _, v := range w.volumes {
		v.follower = nil
	}
	w.count("standby restart")
}

func (w *world) followerOf(v *volume) *cache.Follower {
	if v.follower == nil {
		var err error
		v.follower, err = w.standby.Follow(cache.VolumeConfig{ID: v.config.ID, Name: v.config.Name, Bucket: w.standby.link})
		w.must("follow", err)
	}
	return v.follower
}

// catchUp lets the standby read on for a while, or to the end.
func (w *world) catchUp(v *volume) {
	want := w.shownIn(w.standby.link.store, v)
	if want == 0 { // a first copy may be incomplete
		return
	}
	if w.rng.IntN(4) == 0 {
		w.standby.link.stallAfter(w.rng.IntN(10), "", w.upTo(2*time.Second))
		w.startCollection(v)
	}
	err := w.readOn(w.followerOf(v))
	lsn := v.follower.Status().LSN
	w.tracef("  the standby is at LSN %d: %v", lsn, err)
	switch {
	case err == nil && lsn < want:
		w.fatalf("the standby has caught up with %s at LSN %d, below the bucket's watermark %d", v.config.Name, lsn, want)
	case err == nil:
		v.followed = max(v.followed, lsn)
		w.count("standby caught up")
	case !temporary(err, context.DeadlineExceeded):
		w.must("standby", err)
	}
}

func (w *world) readOn(f *cache.Follower) error {
	ctx, cancel := context.WithTimeout(w.ctx, pick(w, timeout, timeout, w.upTo(200*time.Millisecond)))
	defer cancel()
	return f.CatchUp(ctx)
}

// shownIn returns the highest watermark that was shown for a volume in a bucket.
func (w *world) shownIn(s *store, v *volume) cache.LSN {
	if s == w.store {
		return v.stored
	}
	return v.mirrored
}

// drill promotes the standby as if all else had been lost at this moment. It works on a copy of the
// bucket, so that the first site can go on.
func (w *world) drill(v *volume) {
	source := w.standby.link.store
	w.drillFrom(source, v, max(v.followed, w.shownIn(source, v)))
}

// drillFrom restores v from the present content of a bucket, and checks it, its snapshots and its history.
func (w *world) drillFrom(source *store, v *volume, shown cache.LSN) {
	if shown == 0 {
		return
	}
	n, bucket := w.standby, w.frozen(source)
	if marked, err := volumelog.IncompleteCopies(w.ctx, bucket); err != nil || slices.Contains(marked, v.config.ID) {
		w.fatalf("%s has had a watermark, and is marked as incomplete: %v", v.config.Name, err)
	}
	restored, report, err := n.Restore(w.ctx, cache.VolumeConfig{ID: v.config.ID, Policy: cache.DefaultPolicy, Bucket: bucket})
	w.must("drill", err)
	release := restored.HoldCollection()
	defer release()
	if report.LSN < shown {
		w.fatalf("the second site restores %s to LSN %d, below the watermark %d", v.config.Name, report.LSN, shown)
	}
	got := state{w.read(restored), map[string]image{}}
	for _, name := range snapshotNames(&volumeCopy{Volume: restored}) {
		r, err := n.OpenSnapshotIsolated(w.ctx, bucket, v.config.ID, name)
		w.must("drill of snapshot "+name, err)
		got.snapshots[name] = w.read(r.Volume())
		r.Close()
	}
	want := versionsAt(v.lineage, report.LSN)
	if !slices.ContainsFunc(want, func(x version) bool { return x.image == got.image && maps.Equal(x.snapshots, got.snapshots) }) {
		w.fatalf("the second site's %s differs from the model at LSN %d:\n got %v\nwant %v", v.config.Name, report.LSN, got, want)
	}
	w.drillPast(v, restored, bucket, report.LSN, source != w.store)
	w.must("forget", n.Forget(w.ctx, v.config.ID, nil, false))
	if w.count("drill"); v.follower != nil {
		w.count("drill from a follower's map")
		v.follower = nil
	}
	if source != w.store {
		w.count("drill from the mirror")
	}
}

// drillPast reads a past state of a volume that was restored up to lsn.
func (w *world) drillPast(v *volume, restored *cache.Volume, bucket objectstore.Bucket, lsn cache.LSN, fromMirror bool) {
	moments := slices.DeleteFunc(slices.Clone(v.moments), func(m moment) bool { return m.stored > lsn })
	if len(moments) == 0 {
		return
	}
	m := pick(w, moments...)
	m.keep = min(m.keep, restored.History().Keep)
	past, found := w.findPast(restored, m, func(refusal string) bool {
		return fromMirror && strings.Contains(refusal, "gap") && w.mirror.explainsGap(v, refusal)
	})
	if !found {
		return
	}
	_, err := restored.SnapshotPast(w.ctx, "past", past, "")
	w.must("O9: drill of the history", err)
	r, err := w.standby.OpenSnapshotIsolated(w.ctx, bucket, v.config.ID, "past")
	w.must("O9: drill of the history", err)
	defer r.Close()
	w.checkPast(v, "a past state at the second site", cache.LSN(past.LSN), w.read(r.Volume()))
	if w.count("past state at the second site"); fromMirror {
		w.count("past state from the mirror")
	}
}

// frozen returns a copy of a bucket at one instant.
func (w *world) frozen(s *store) *objectstore.Mem {
	synctest.Wait()
	to := objectstore.NewMem()
	for after := ""; ; {
		page, err := s.Mem.List(w.ctx, "", after, 1000)
		if w.must("list", err); len(page) == 0 {
			return to
		}
		for _, o := range page {
			body, err := s.Mem.Get(w.ctx, o.Key, o.Size)
			w.must("copy", errors.Join(err, to.PutIfAbsent(w.ctx, o.Key, body)))
			after = o.Key
		}
	}
}

// promote lets the other node follow the first bucket, and take the volume over while its owner runs.
func (w *world) promote(v *volume) {
	other := 1 - v.owner
	w.forget(v, other)
	f, err := w.nodes[other].Follow(w.configAt(v, other))
	w.must("follow", err)
	for range 2 {
		if err := w.readOn(f); !temporary(err, context.DeadlineExceeded, volumelog.ErrNoVolume) {
			w.must("standby", err)
		}
		v.stored = max(v.stored, f.Status().LSN) // the restore must reach what the standby has shown
		pick(w, w.write, w.write, w.upload, w.collect, w.startCollection, w.snapshot)(v)
	}
	w.takeFromBucket(v, other)
	w.count("promotion")
}
