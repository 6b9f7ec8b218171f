package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

// modelWrite is a host's FUA write, and where its data was when the host got GOOD.
type modelWrite struct {
	stamp        uint32
	first, count int // blocks

	level   string         // that the policy promises
	needed  int            // disks
	disks   []string       // the nodes that would have kept it through a power cut
	buckets []*modelBucket // copies of the buckets, unless the disks keep the promise
}

func (t simTurn) planWrite(first, count int) *modelWrite {
	t.serial++
	w := &modelWrite{stamp: t.serial, first: first, count: count, level: t.c.listed.Policy.Flush, needed: 1}
	if w.level == "quorum" {
		w.needed = t.site.majority()
	}
	return w
}

// majority is that of the nodes that an operator has left in service, whether or not they run.
func (site *modelSite) majority() int { return (len(site.Nodes)-len(site.drained))/2 + 1 }

func (w *modelWrite) effect(image modelImage) modelImages {
	copy(image[w.first:], slices.Repeat([]uint32{w.stamp}, w.count))
	return modelImages{image}
}

// sendWrite collects the evidence at the instant of the reply. It may run beside another action.
func (t simTurn) sendWrite(x *modelSession, w *modelWrite) error {
	block := StampedBlock(w.stamp)
	if err := x.disk.Write(int64(w.first)*ModelBlock, slices.Repeat(block, w.count), true); err != nil {
		return err
	}
	if w.disks = t.site.DisksWith(block); w.isOnDisks() {
		return nil
	}
	for _, b := range t.buckets {
		frozen := &SimBucket{W: t.world, Store: objectstore.NewMem()}
		frozen.RollBack(b.shared.Backup())
		w.buckets = append(w.buckets, &modelBucket{index: b.index, name: b.name, shared: frozen})
	}
	return nil
}

func (w *modelWrite) isOnDisks() bool { return w.level != "object" && len(w.disks) >= w.needed }

// checkAcknowledged fails unless a write was as durable as its policy promises. The bucket also
// counts for quorum, because a replica that joins late loads uploaded writes from there.
func (t simTurn) checkAcknowledged(w *modelWrite) {
	w.needed = min(w.needed, t.site.majority()) // a drain may have begun during the write
	restores := func(b *modelBucket) bool {
		r := t.tryRestore(t.c.modelVolume, b)
		return r.err == nil && r.content[w.first] == w.stamp
	}
	switch {
	case w.isOnDisks(), slices.ContainsFunc(w.buckets, restores):
		t.counts["check: an acknowledged write is at level "+w.level]++
	case w.level != "object":
		t.failf("write %d to %s was acknowledged at level %s, which needs %d disks, and was durable on %v", w.stamp, t.c, w.level, w.needed, w.disks)
	case t.c.damaged:
		t.counts["acknowledgements at level object in a damaged bucket"]++
	default:
		t.failf("write %d to %s was acknowledged at level object, and no bucket restored it", w.stamp, t.c)
	}
}

// writeChecked sends a write, and checks its acknowledgement.
func (t simTurn) writeChecked(x *modelSession, w *modelWrite) error {
	err := t.sendWrite(x, w)
	if err == nil {
		t.checkAcknowledged(w)
	}
	return err
}

const loneClone = "lone"

// canCloneAlone holds until a seed has such a clone, so that most clusters get one.
func (t simTurn) canCloneAlone() bool {
	done := slices.ContainsFunc(t.volumes, func(v *modelVolume) bool { return strings.HasPrefix(v.name, loneClone) })
	whole := t.isCluster() && !t.site.impaired() && t.site.majority() > 1
	return !done && whole && t.isLive() && !t.c.mayFail()
}

// cloneAlone writes to a new clone that the owner's peers cannot load until a second later.
func (t simTurn) cloneAlone() {
	peers := Those(t.site.Nodes, func(n *SimNode) bool { return n.Name != t.c.listed.OwnerName })
	mend := func() {
		for _, n := range peers {
			n.Mend()
		}
	}
	defer mend()
	defer t.site.noteCutOff()
	for _, n := range peers {
		n.LoseBuckets(0)
	}
	r := api.CloneVolume{Name: t.newName(loneClone), Ack: "quorum", Flush: "quorum"}
	clone, err := t.api.CloneVolume(t.ctx, t.c.id, r)
	t.expectNew(r.Name, false, t.c.content, err)
	if !t.did(err, r) {
		return
	}
	t.observe(t.site)
	t.c = t.site.copyOf(clone.UUID)
	t.counts["clones that began without their peers"]++
	defer time.AfterFunc(time.Second, mend).Stop()
	t.perform("write", simTurn.write)
}
