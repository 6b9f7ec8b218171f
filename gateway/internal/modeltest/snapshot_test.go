package modeltest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	maxVolumes   = 3
	maxSnapshots = 3
)

func TestSnapshots(t *testing.T) {
	campaign{
		steps: slices.Concat(volumeSteps, []step{
			{"snapshot", 8, (*world).snapshot},
			{"delete snapshot", 6, (*world).deleteSnapshot},
			{"read snapshot", 2, (*world).readSnapshot},
			{"rollback", 7, (*world).rollback},
			{"clone", 8, (*world).clone},
			{"flatten", 4, (*world).flatten},
			{"upgrade under a snapshot", 10, (*world).upgradeUnderSnapshot},
			{"pin a sparse object", 4, (*world).pinSparse},
			{"delete volume", 4, (*world).deleteVolume},
		}),
		length: 60, oldestLevel: 3, finish: (*world).deleteAll,
		required: []string{
			"snapshot", "snapshot deletion", "snapshot read", "rollback", "rollback that keeps the cache", "interrupted rollback", "clone", "clone of a clone",
			"interrupted clone", "flatten", "parent deletion", "collected object", "relocation", "encrypted object",
			"crash", "restore", "stalled owner", "empty bucket",
			"upgrade from level 3", "upgrade of one node", "rollback to an older level", "clone of an older level",
			"shared layer", "layer of an ancestor", "thinned object", "read of a thinned object",
			"separate map part", "fetched map part", "read of a layer file", "background merge",
		},
	}.run(t)
}

func snapshotNames(c *volumeCopy) (names []string) {
	for _, s := range c.Snapshots() {
		if !s.Deleted {
			names = append(names, s.Name)
		}
	}
	slices.Sort(names)
	return names
}

// snapshot reuses the names of deleted snapshots.
func (w *world) snapshot(v *volume) {
	name := fmt.Sprint("s", w.rng.IntN(maxSnapshots))
	if _, taken := v.snapshots[name]; taken {
		w.dropSnapshot(v, name)
	}
	w.tracef("  create %s", name)
	defer v.changed(v.served().LastLSN())
	_, err := v.served().CreateSnapshot(w.ctx, name, cache.SnapshotOptions{})
	w.must("snapshot", err)
	next := map[string]image{name: v.image}
	maps.Copy(next, v.snapshots)
	v.snapshots, v.levels[name] = next, w.level.Load()
	w.count("snapshot")
}

// anySnapshot picks a snapshot, and takes one if there is none.
func (w *world) anySnapshot(v *volume) string {
	if len(v.snapshots) == 0 {
		w.snapshot(v)
		w.write(v)
	}
	name := pick(w, v.names()...)
	w.tracef("  using %s", name)
	return name
}

func (w *world) deleteSnapshot(v *volume) {
	if len(v.snapshots) > 0 {
		w.dropSnapshot(v, w.anySnapshot(v))
	}
}

func (w *world) dropSnapshot(v *volume, name string) {
	w.tracef("  delete %s", name)
	defer v.changed(v.served().LastLSN())
	w.retry("delete snapshot", func() error { return v.served().DeleteSnapshot(w.ctx, name) })
	v.snapshots = maps.Clone(v.snapshots)
	delete(v.snapshots, name)
	w.count("snapshot deletion")
}

func (w *world) readSnapshot(v *volume) {
	name := w.anySnapshot(v)
	w.compare("snapshot "+name, w.snapshotImage(v, name), v.snapshots[name])
	w.count("snapshot read")
}

func (w *world) snapshotImage(v *volume, name string) image {
	n := pick(w, w.nodes[:]...)
	var r *cache.SnapshotReader
	w.retry("open snapshot", func() (err error) {
		if _, err = v.served().WaitSnapshot(w.ctx, name); err == nil {
			r, err = n.OpenSnapshot(w.ctx, n.link, v.config.ID, name)
		}
		return err
	})
	defer r.Close()
	return w.read(r.Volume())
}

// storedSnapshots reads the snapshots that the bucket lists, without an engine.
func (w *world) storedSnapshots(v *volume, keys *volumelog.Keys, info volumelog.VolumeInfo) map[string]image {
	images := map[string]image{}
	for _, s := range info.Snapshots.Visible() {
		if s.Deleted {
			continue
		}
		manifest, err := volumelog.ReadSnapshot(w.ctx, w.store.Mem, v.config.ID, s, keys)
		w.must("O2: manifest of snapshot "+s.Name, err)
		var m blockMap
		w.must("O2: map of snapshot "+s.Name, volumelog.ReadCheckpoint(w.ctx, w.store.Mem, manifest, func(e volumelog.Entry) error {
			w.insert(&m, e, false)
			return nil
		}))
		images[s.Name] = w.resolve(&m, v, keys, info)
	}
	return images
}

func (w *world) rollback(v *volume) {
	name, c := w.anySnapshot(v), v.served()
	before := c.LastLSN()
	if w.rng.IntN(3) > 0 {
		w.retry("rollback", func() error { return c.Rollback(w.ctx, name) })
		if w.count("rollback"); c.CacheStatus().ResidentBytes > 0 {
			w.count("rollback that keeps the cache")
		}
	} else {
		w.background(w.nodes[v.owner], "rollback", func(ctx context.Context) error { return c.Rollback(ctx, name) })
		time.Sleep(w.upTo(40 * time.Millisecond))
		w.interrupt(v)
		w.count("interrupted rollback")
		if w.read(v.served().Volume) == v.image {
			return // the first read decides the outcome
		}
	}
	v.image = v.snapshots[name]
	v.changed(before)
	w.checkOwner(v)
	if v.levels[name] < w.level.Load() {
		w.count("rollback to an older level")
	}
	if w.rng.IntN(2) == 0 { // the map is now the only root of the revived objects
		w.dropSnapshot(v, name)
	}
}

// interrupt ends the owner's term by a failover or a restart.
func (w *world) interrupt(v *volume) {
	if w.clustered && w.rng.IntN(2) == 0 {
		w.replica(v)
		w.serve(v, 1-v.owner)
	} else {
		w.reboot(v.owner, pick(w, reboots...))
	}
}

func (w *world) clone(parent *volume) {
	if len(w.volumes) == maxVolumes {
		return
	}
	name := w.anySnapshot(parent)
	v := w.newVolume(parent.owner, parent.snapshots[name])
	v.parent = parent
	w.tracef("  as %s", v.config.Name)
	ctx, cancel := context.WithTimeout(w.ctx, pick(w, timeout, timeout, timeout, w.upTo(150*time.Millisecond)))
	defer cancel()
	opened, err := parent.served().Clone(ctx, name, w.configAt(v, v.owner))
	if err != nil {
		if ctx.Err() == nil && !temporary(err) {
			w.must("clone", err)
		}
		w.tracef("  abandoned: %v", err)
		w.gone = append(w.gone, v)
		w.count("interrupted clone")
		return
	}
	w.volumes = append(w.volumes, v)
	w.adopt(v, opened)
	if w.count("clone"); parent.parent != nil {
		w.count("clone of a clone")
	}
	if parent.levels[name] < w.level.Load() {
		w.count("clone of an older level")
	}
}

// upgradeUnderSnapshot makes use of a snapshot that was stored before the upgrade.
func (w *world) upgradeUnderSnapshot(v *volume) {
	if w.level.Load() == newestLevel {
		return
	}
	w.anySnapshot(v)
	w.upload(v)
	w.upgrade(v)
	for range 3 {
		pick(w, w.write, w.collect, w.rollback, w.rollback, w.clone, w.clone, w.restore)(v)
	}
}

// pinSparse makes a snapshot need little of a large object, and lets collection thin that, often
// while the snapshot is read or the owner is replaced.
func (w *world) pinSparse(v *volume) {
	n := min(blocks, int(w.nodes[0].MaxWriteBytes()/w.blockSize))
	w.writeSpan(v, n)
	w.upload(v)
	w.writeSpan(v, n-w.rng.IntN(n/2))
	w.snapshot(v)
	pick(w, w.write, w.rollback, w.snapshot)(v)
	pick(w, w.collect, w.collect, w.startCollection, w.stallOwner)(v)
	pick(w, w.readSnapshot, w.rollback, w.clone, w.verify)(v)
}

func (w *world) flatten(v *volume) {
	c := v.served()
	if _, ok := c.Origin(); ok {
		w.background(w.nodes[v.owner], "flatten", func(ctx context.Context) error { return c.Flatten(ctx, nil) })
		time.Sleep(w.upTo(time.Second))
	}
}

func (w *world) deleteVolume(v *volume) {
	if len(w.volumes) > 1 {
		w.remove(v)
	}
}

// remove purges a volume while its former owner may still be running.
func (w *world) remove(v *volume) {
	w.volumes = slices.DeleteFunc(w.volumes, func(x *volume) bool { return x == v })
	w.gone = append(w.gone, v)
	w.listed.Delete(v.config.ID)
	w.forget(v, v.owner)
	w.purge(v)
	w.forget(v, 1-v.owner)
	for _, child := range w.volumes {
		if child.parent == v {
			w.checkBucket(child)
			w.count("parent deletion")
		}
	}
}

func (w *world) purge(v *volume) {
	w.tracef("  purge %s", v.config.Name)
	w.retry("purge", func() error {
		_, err := volumelog.PurgeOwned(w.ctx, w.nodes[v.owner].bucket, v.config.ID, volumelog.Owner{Nodes: []uuid.UUID{nodeID(0), nodeID(1)}})
		return err
	})
}

// deleteAll purges the volumes in any order, and checks that only fences and tombstones remain.
func (w *world) deleteAll() {
	w.quiesce()
	// Nobody sweeps a purged volume, so late PUTs need a second purge, as abandoned clones need a first.
	for _, v := range w.gone {
		w.purge(v)
	}
	for len(w.volumes) > 0 {
		w.remove(pick(w, w.volumes...))
	}
	for _, v := range w.gone {
		for _, o := range w.list(v, "") {
			var p volumelog.Position
			_, name, _ := strings.Cut(o.Key, v.config.ID.String()+"/")
			if _, err := fmt.Sscanf(name, "log/%x/%x", &p.Epoch, &p.Seq); err == nil {
				h, err := volumelog.ReadHeader(w.ctx, w.store.Mem, v.config.ID, p)
				if errors.Is(err, volumelog.ErrPurged) || err == nil && h.Kind == volumelog.KindFence {
					continue
				}
			}
			if name != "tombstone" {
				w.fatalf("%s remains after all volumes were purged", o.Key)
			}
		}
	}
	w.count("empty bucket")
}
