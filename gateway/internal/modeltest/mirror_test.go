package modeltest

import (
	"cmp"
	"context"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/internal/mirror"
	"github.com/isergate/isergate/objectstore/volumelog"
)

var mirrorSteps = []step{
	{"restore from the mirror", 6, (*world).drillMirror},
	{"wait for the mirror", 3, (*world).awaitMirror},
	{"stall the mirror", 3, (*world).stallMirror},
	{"mirror outage", 2, (*world).mirrorOutage},
	{"let the mirror delete", 2, (*world).letMirrorDelete},
	{"late requests to the mirror", 3, func(w *world, _ *volume) { w.mirror.deliverLate(40) }},
}

// newMirrors returns the node's set of mirrors, which is empty until startMirror.
func (w *world) newMirrors(n *node) *mirror.Set {
	return mirror.NewSet(mirror.Options{
		Volumes: mirror.VolumesOf(func() []*cache.Volume { return n.Volumes() }), Logger: w.logger(n.index), MemoryBytes: w.mirrorMemory, Poll: w.mirrorPoll, Probe: w.mirrorProbe,
		Listed: func(id uuid.UUID) bool {
			_, listed := w.listed.Load(id)
			return listed
		},
		Leader: func() bool { return n.index == 0 },
		Level5: func() bool { return w.deleteAfter != 2*time.Second }, // both ways of keeping pins
	})
}

// addMirror gives the first bucket a mirror, which has the same kinds of faults.
func (w *world) addMirror() {
	w.mirror = w.newStore(rand.New(rand.NewPCG(w.rng.Uint64(), 3)))
	w.deleteAfter = pick(w, 0, 0, 2*time.Second, 5*time.Minute)
	for _, n := range w.nodes {
		w.startMirror(n)
	}
}

func (w *world) startMirror(n *node) {
	n.mirrorLink = &link{store: w.mirror, name: n.link.name + " to the mirror"}
	n.mirror = n.mirrors.Add(mirror.Config{Name: "m", From: n.link, To: n.mirrorLink, DeleteAfter: w.deleteAfter, Secret: []byte("secret")})
}

// noteMirror runs after every step. What a former owner shows must hold too.
func (w *world) noteMirror() {
	for _, v := range w.volumes {
		for _, n := range w.nodes {
			s := n.mirror.Status(v.config.ID)
			if s.State == mirror.Diverged && n.index == v.owner {
				w.fatalf("the mirror of %s has diverged: %v", v.config.Name, s.Err)
			}
			if cache.LSN(s.LSN) > v.mirrored {
				v.mirrored = cache.LSN(s.LSN)
				w.watermarks.Store(v.config.ID, s.LSN)
				w.tracef("  node%d shows %s mirrored up to LSN %d", n.index, v.config.Name, s.LSN)
			}
		}
	}
}

// checkedInMirror returns a change of the mirror, after which each volume must reach its watermark
// there, with all objects of its map and snapshots.
func (w *world) checkedInMirror(verb string, what any, change func() error) func() error {
	return func() error {
		w.changing.Lock()
		defer w.changing.Unlock()
		if err := change(); err != nil {
			return err
		}
		for id, lsn := range w.watermarks.Range {
			if _, listed := w.listed.Load(id); !listed {
				continue
			}
			keys := volumelog.NewKeys(id.(uuid.UUID), w.options.MasterKeys, false)
			info, err := volumelog.Reader{Keys: keys}.Inspect(context.Background(), w.mirror.Mem, id.(uuid.UUID), true)
			if err = cmp.Or(err, info.Err); (err != nil || len(info.Damaged) > 0 || info.LSN < lsn.(uint64)) && !w.t.Failed() {
				w.errorf("the mirror has %s up to LSN %d, with the watermark at %d: %v, damaged: %v, after %s %v", id, info.LSN, lsn, err, info.Damaged, verb, what)
			}
			w.count("audit of the mirror after a change")
		}
		return nil
	}
}

// drillMirror restores v as if the first bucket had been lost at this moment.
func (w *world) drillMirror(v *volume) {
	if w.standby.link.store == w.mirror {
		w.drill(v)
		return
	}
	w.must("drop", w.followerOf(v).Drop())
	v.follower = nil
	w.drillFrom(w.mirror, v, v.mirrored)
}

// awaitMirror checks that the mirror catches up by itself.
func (w *world) awaitMirror(v *volume) {
	w.upload(v)
	stored := v.served().Status().Watermarks.Object.LSN
	wait := func(d time.Duration) error {
		ctx, cancel := context.WithTimeout(w.ctx, d)
		defer cancel()
		return w.nodes[v.owner].mirror.Wait(ctx, v.config.ID)
	}
	err := wait(timeout)
	if err != nil && strings.Contains(err.Error(), "until the purge reaches the copy") {
		w.count("clone that waits for its parent's purge")
		err = wait(w.deleteAfter)
	}
	w.must("wait for the mirror", err)
	if w.noteMirror(); v.mirrored < stored {
		w.fatalf("after a wait, the mirror of %s shows LSN %d instead of %d", v.config.Name, v.mirrored, stored)
	}
	w.count("mirror caught up")
}

// stallMirror holds an owner's requests to the mirror, often until it is a former owner.
func (w *world) stallMirror(v *volume) {
	w.nodes[v.owner].mirrorLink.stallAfter(w.rng.IntN(6), pick(w, "", "PUT", "PUT", "DELETE"), w.upTo(5*time.Second))
	w.write(v)
	pick(w, w.upload, w.startCollection, w.collect)(v)
	pick(w, w.write, w.failover, w.restart)(v)
}

// mirrorOutage makes the mirror miss objects that are collected meanwhile.
func (w *world) mirrorOutage(v *volume) {
	w.mirror.failFor(w.upTo(8 * time.Second))
	w.write(v)
	w.trim(v)
	pick(w, w.upload, w.collect, w.collect)(v)
	w.count("mirror outage")
}

func (w *world) letMirrorDelete(v *volume) {
	w.collect(v)
	w.awaitMirror(v)
	time.Sleep(w.upTo(30 * time.Second))
	w.drillMirror(v)
}

// finishMirror ends the mirror's faults, after which it must hold everything.
func (w *world) finishMirror() {
	w.mirror.heal()
	w.mirror.deliverLate(100)
	for _, v := range w.volumes {
		w.awaitMirror(v)
	}
	for _, v := range w.volumes {
		w.drillMirror(v)
	}
}
