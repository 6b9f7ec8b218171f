package modeltest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// step is an operation or a fault. Steps are drawn in proportion to their weights.
type step struct {
	name   string
	weight int
	run    func(*world, *volume)
}

var volumeSteps = []step{
	{"write", 30, (*world).write},
	{"write same", 3, (*world).writeSame},
	{"trim", 7, (*world).trim},
	{"read", 6, (*world).checkOwner},
	{"upload", 4, (*world).upload},
	{"drain", 2, (*world).drain},
	{"collect", 5, (*world).collect},
	{"start collection", 5, (*world).startCollection},
	{"write during a relocation", 3, (*world).writeDuringRelocation},
	{"verify", 1, (*world).verify},
	{"follow", 6, (*world).follow},
	{"failover", 4, (*world).failover},
	{"stall the owner", 3, (*world).stallOwner},
	{"restart", 3, (*world).restart},
	{"restore", 1, (*world).restore},
	{"upgrade", 5, (*world).upgrade},
	{"rotate the master key", 1, (*world).rotateKey},
	{"late requests", 4, func(w *world, _ *volume) { w.store.deliverLate(40) }},
	{"audit", 3, func(w *world, v *volume) { w.checkBucket(v) }},
}

func (w *world) create() {
	v := w.newVolume(0, image{})
	opened, err := w.nodes[0].Create(w.ctx, w.configAt(v, 0))
	w.must("create", err)
	w.volumes = append(w.volumes, v)
	w.adopt(v, opened)
	w.write(v)
	w.upload(v)
}

// span picks some blocks, and returns their part of the model.
func (w *world) span(v *volume) ([]int, cache.Range) { return w.spanOf(v, w.spanLength()) }

func (w *world) spanLength() int { return 1 + w.rng.IntN(pick(w, 3, 12, 12, blocks/2)) }

func (w *world) spanOf(v *volume, n int) ([]int, cache.Range) {
	first := w.rng.IntN(blocks - n + 1)
	w.tracef("  %d blocks from %d, next stamp %d", n, first, len(w.contents))
	return v.image[first : first+n], cache.Range{Off: w.offset(first), Len: int64(n) * w.blockSize}
}

func (w *world) write(v *volume) { w.writeSpan(v, w.spanLength()) }

func (w *world) writeSpan(v *volume, n int) {
	defer v.changed(v.served().LastLSN())
	stamps, r := w.spanOf(v, n)
	data := make([]byte, 0, r.Len)
	zeros := pick(w, 0, 0, 0, w.rng.IntN(len(stamps)+1))
	for i := range stamps {
		if stamps[i] = 0; i >= zeros {
			stamps[i] = w.newStamp()
		}
		data = append(data, w.contents[stamps[i]]...)
	}
	w.retry("write", func() error {
		l, err := v.served().Reserve(w.ctx, r.Off, r.Len)
		if err != nil {
			return err
		}
		scatter(l.Buffers(), data)
		return l.Commit(w.ctx, true)
	})
	w.count("write")
}

func (w *world) writeSame(v *volume) {
	defer v.changed(v.served().LastLSN())
	stamps, r := w.span(v)
	copy(stamps, slices.Repeat([]int{w.newStamp()}, len(stamps)))
	w.retry("write same", func() error { return v.served().WriteSame(w.ctx, r, w.contents[stamps[0]], true) })
}

func (w *world) trim(v *volume) {
	defer v.changed(v.served().LastLSN())
	stamps, r := w.span(v)
	if page := w.rng.IntN(6); page < 2 { // a whole page leaves no extent in the map
		w.tracef("  page %d instead", page)
		stamps, r = v.image[page*blocks/2:][:blocks/2], cache.Range{Off: int64(page) * pageBytes, Len: pageBytes}
	}
	clear(stamps)
	w.retry("trim", func() error { return v.served().Deallocate(w.ctx, []cache.Range{r}, true) })
	w.count("trim")
}

func (w *world) upload(v *volume) {
	w.retry("upload", func() error { return v.served().Wait(w.ctx, cache.Object) })
	v.stored = max(v.stored, v.history[len(v.history)-1].earliest)
}

// drain releases journal segments, so that a restart depends on the saved map.
func (w *world) drain(*volume) {
	n := pick(w, w.nodes[:]...)
	w.background(n, "drain", n.Drain)
}

func (c *volumeCopy) collect(ctx context.Context) error {
	_, err := c.Collect(ctx, cache.CollectOptions{})
	return err
}

func (w *world) collect(v *volume) {
	if w.level.Load() >= 3 {
		w.retry("collect", func() error { return v.served().collect(w.ctx) })
		w.count("collection")
	} else if err := v.served().collect(w.ctx); !errors.Is(err, cache.ErrCollectionWaiting) {
		w.fatalf("O8: collection before the upgrade returned %v", err)
	}
}

func (w *world) startCollection(v *volume) {
	w.background(w.nodes[v.owner], "collection", v.served().collect)
}

// writeDuringRelocation changes blocks while collection fetches the data that it has chosen to move.
func (w *world) writeDuringRelocation(v *volume) {
	w.upload(v) // dirty blocks are not moved
	w.startCollection(v)
	select {
	case <-w.nodes[v.owner].link.fetching:
		w.write(v)
		w.writeSame(v)
		w.trim(v)
	case <-time.After(time.Second / 2):
	}
}

// verify scrubs beside collection. Each step checks that the owner has found no damage.
func (w *world) verify(v *volume) {
	c := v.served()
	w.background(w.nodes[v.owner], "scrub", func(ctx context.Context) error {
		_, err := c.Verify(ctx)
		return err
	})
}

// follow lets the replica's map advance. It lags between these steps, and may stall in one.
func (w *world) follow(v *volume) {
	if !w.clustered {
		return
	}
	m := w.replica(v)
	m.catchUp()
	switch w.rng.IntN(8) {
	case 0:
		m.load()
	case 1, 2:
		w.stall(1 - v.owner)
	}
	m.replica.InBucket(min(v.stored, m.valid))
	w.count("follow")
}

// failover moves the volume without telling its owner.
func (w *world) failover(v *volume) {
	if !w.clustered {
		w.restore(v)
		return
	}
	if w.replica(v).replica.Stored() < v.stored {
		w.count("failover to a lagging replica")
	}
	w.serve(v, 1-v.owner)
	switch w.rng.IntN(3) {
	case 0:
		w.checkOwner(v)
	case 1:
		w.checkNewOwner(v)
	}
}

// stall holds a node's requests for some seconds, from a point in the near future.
func (w *world) stall(node int) {
	trigger, requests := pick(w, "", "", "PUT", "PUT", "DELETE", "LIST", "/checkpoint-part/", "/snapshot/"), 2
	if trigger == "" {
		requests = 30
	}
	w.nodes[node].link.stallAfter(w.rng.IntN(requests), trigger, w.upTo(5*time.Second))
}

// stallOwner replaces an owner that is stalled somewhere in a collection cycle.
func (w *world) stallOwner(v *volume) {
	w.stall(v.owner)
	w.startCollection(v)
	time.Sleep(w.upTo(300 * time.Millisecond))
	w.failover(v)
	w.count("stalled owner")
}

func (w *world) restart(v *volume) {
	w.reboot(pick(w, v.owner, v.owner, 1-v.owner), pick(w, reboots...))
	if w.rng.IntN(2) == 0 {
		w.checkOwner(v)
	}
}

var reboots = []string{"crash", "crash", "crash", "clean restart", "lost map"}

func (w *world) reboot(node int, how string) {
	w.tracef("  node%d: %s", node, how)
	disk, maps := w.halt(w.nodes[node], how != "clean restart")
	if how == "lost map" {
		maps = homemap.NewMem()
	}
	w.boot(node, disk, maps)
	for _, v := range w.volumes {
		if c := v.copies[node]; c == nil || c.superseded {
			w.forget(v, node)
			continue
		}
		if w.open(v, node); v.owner == node {
			w.serve(v, node)
		}
	}
	w.count(how)
}

// restore takes the volume from its bucket on the other node, while its owner keeps running.
func (w *world) restore(v *volume) {
	w.forget(v, 1-v.owner)
	w.takeFromBucket(v, 1-v.owner)
}

func (w *world) takeFromBucket(v *volume, other int) {
	if w.rng.IntN(2) == 0 { // the owner collects what the restore is about to read or fence
		c, delay := v.served(), w.upTo(200*time.Millisecond)
		w.stall(other)
		w.background(w.nodes[v.owner], "collection", func(ctx context.Context) error {
			time.Sleep(delay)
			return c.collect(ctx)
		})
	}
	var opened *cache.Volume
	var report cache.RestoreReport
	w.retry("restore", func() (err error) {
		opened, report, err = w.nodes[other].Restore(w.ctx, w.configAt(v, other))
		return err
	}, volumelog.ErrFenced)
	v.served().superseded, v.owner = true, other
	v.history = slices.DeleteFunc(v.history, func(x version) bool { return x.earliest > report.LSN })
	v.state = w.checkBucket(v)
	w.checkHistory(v, "the restore", report.LSN, v.state)
	v.restoredTo(report.LSN)
	w.adopt(v, opened)
	w.checkOwner(v)
	w.count("restore")
}

func (w *world) rotateKey(*volume) {
	if !w.encrypt {
		return
	}
	old := w.masterKey
	w.masterKey[0]++
	w.options.MasterKeys.Set(w.masterKey, old)
	for _, v := range w.volumes {
		w.retry("rewrap", func() error { return v.served().RewrapKey(w.ctx) })
		if w.mirror != nil { // it needs the old key until then
			w.awaitMirror(v)
		}
	}
	w.options.MasterKeys.Set(w.masterKey)
	w.count("key rotation")
}

// upgrade raises the format level. Nodes learn of that one by one, so after an upgrade from level 3
// one of them may lag until its next boot or the next upgrade step.
func (w *world) upgrade(*volume) {
	from, to, nodes := w.level.Load(), int32(newestLevel), w.nodes[:]
	switch {
	case from == 2:
		to = pick[int32](w, 3, newestLevel)
	case from == 3 && w.rng.IntN(2) == 0:
		nodes = nodes[w.rng.IntN(2):][:1]
		w.count("upgrade of one node")
	}
	w.level.Store(to)
	for _, n := range nodes {
		w.must("upgrade", n.RaiseFormatLevel(int(to)))
	}
	if from < to {
		w.count(fmt.Sprint("upgrade from level ", from))
	}
}
