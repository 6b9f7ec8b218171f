package modeltest

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// TestSwitchToTheMirror loses the first bucket for good, with the mirror in any state. The volume keeps
// its backlog. A block that the mirror lacked is unreadable, and never has older data.
func TestSwitchToTheMirror(t *testing.T) {
	campaign{
		steps: slices.Concat(volumeSteps, []step{
			{"stall the mirror", 6, (*world).stallMirror},
			{"mirror outage", 4, (*world).mirrorOutage},
			{"wait for the mirror", 6, (*world).awaitMirror},
			{"snapshot", 3, (*world).snapshot},
			{"rollback", 2, (*world).rollback},
			{"set history", 2, (*world).setHistory},
		}),
		length: 8, oldestLevel: newestLevel,
		begin: func(w *world) {
			w.addMirror()
			w.openStandby(w.mirror)
		},
		finish:   func(w *world) { w.switchToMirror(w.volumes[0]) },
		required: []string{"switch without a loss", "switch across a gap", "lost block"},
	}.run(t)
}

// switchToMirror takes the steps of "mirror switch --allow-loss".
func (w *world) switchToMirror(v *volume) {
	pick(w, w.awaitMirror, w.stallMirror, w.mirrorOutage)(v)
	w.upload(v)
	time.Sleep(w.upTo(pick(w, 50*time.Millisecond, time.Second, 10*time.Second)))
	w.store.failFor(day)
	w.write(v)
	for _, n := range w.nodes {
		n.mirrors.Remove(n.mirror)
	}
	time.Sleep(10 * time.Second) // outages and stalls end
	c, to := v.served(), w.nodes[v.owner].mirrorLink
	w.watermarks.Clear()
	if w.keyIsLost(v, to) {
		return
	}
	resume, err := c.PauseUploads()
	w.must("pause", err)
	gap := false
	w.retry("switch", func() error {
		err := volumelog.CheckCopy(w.ctx, to, v.config.ID, c.Uploaded(), volumelog.DepthListing)
		complete := false
		if err == nil {
			complete, err = volumelog.HasCopy(w.ctx, to, v.config.ID)
		}
		if gap = gap || errors.Is(err, volumelog.ErrBadCopy) || err == nil && !complete; gap {
			w.tracef("  the mirror has a gap: %v", err)
			_, err = c.BridgeGapIn(w.ctx, to)
		}
		if err != nil {
			return err
		}
		return c.UpdateKeyIn(w.ctx, to)
	})
	synctest.Wait()
	w.store, w.mirror = w.mirror, nil
	for _, n := range w.nodes {
		n.link.store = w.store
		n.link.switches.Add(1)
	}
	if gap && w.clustered {
		w.serve(v, v.owner)
	} else if gap {
		w.must("end the epoch", c.EndEpoch(w.ctx))
	}
	resume()
	w.store.deliverLate(50)
	if gap {
		w.count("switch across a gap")
		w.replaceLostBlocks(v)
	} else {
		w.count("switch without a loss")
	}
	w.store.heal()
	w.store.deliverLate(100)
	pick(w, w.write, w.restart, w.restart)(v)
	w.checkOwner(v)
	w.upload(v)
	w.drillFrom(w.store, v, v.stored)
}

// keyIsLost reports whether the owner has restarted after the loss, and the mirror never got the data
// key. The switch must then fail, and write nothing.
func (w *world) keyIsLost(v *volume, to *link) (lost bool) {
	c := v.served()
	w.retry("load the key", func() (err error) {
		lost, err = c.LacksKeyIn(w.ctx, to)
		return err
	})
	if !lost {
		return false
	}
	copied := w.frozen(w.mirror)
	if complete, err := volumelog.HasCopy(w.ctx, copied, v.config.ID); complete || err != nil {
		w.fatalf("the mirror has a complete copy without its key: %v", err)
	}
	before, err := copied.List(w.ctx, "", "", 1000)
	w.must("list", err)
	_, refusal := c.BridgeGapIn(w.ctx, copied)
	after, err := copied.List(w.ctx, "", "", 1000)
	if w.must("list", err); !errors.Is(refusal, volumelog.ErrKeyMissing) || len(after) != len(before) {
		w.fatalf("a switch without the key has added %d objects: %v", len(after)-len(before), refusal)
	}
	w.count("switch refused without a key")
	return true
}

// replaceLostBlocks checks each block, and then does what the manual says about a loss.
func (w *world) replaceLostBlocks(v *volume) {
	for i, want := range v.image {
		w.retry("read", func() error {
			b, err := v.served().Read(w.ctx, w.offset(i), w.blockSize)
			if errors.Is(err, cache.ErrUnreadable) {
				w.count("lost block")
				return nil
			} else if err != nil {
				return err
			}
			defer b.Release()
			if got := w.stampOf(bytes.Join(b.Buffers(), nil)); got != want {
				w.fatalf("after the switch, block %d has stamp %d instead of %d", i, got, want)
			}
			return nil
		})
	}
	for _, name := range v.names() {
		w.dropSnapshot(v, name)
	}
	w.keepHistory(v, 0)
	before := v.served().LastLSN()
	w.retry("trim", func() error {
		return v.served().Deallocate(w.ctx, []cache.Range{{Off: w.offset(0), Len: blocks * w.blockSize}}, true)
	})
	v.image = image{}
	v.changed(before)
	w.write(v)
}
