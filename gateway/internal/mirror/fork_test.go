package mirror

import (
	"errors"
	"slices"
	"testing"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// The fork hides in the listings: a snapshot's object has the size of the fence, and the next upload
// has overtaken it on the way to the mirror.
func TestCopyBackSparesWritesBehindAFence(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.must(r.mirror.Wait(r.ctx, v.ID()))
		r.set.Remove(r.mirror)
		other := r.restore(r.second, v.ID(), cache.RestoreOptions{})
		_, err := v.CreateSnapshot(r.ctx, "s", cache.SnapshotOptions{})
		r.must(errors.Join(err, v.Wait(r.ctx, cache.Object)))
		last := volumelog.LogKey(v.ID(), v.Uploaded().Position)
		r.write(v, 1)
		r.must(r.second.PutIfAbsent(r.ctx, last, r.get(r.first, last)))
		own := slices.Clone(r.content[v.ID()])
		r.write(other, 30) // with a checkpoint

		r.wantNoCopyBack(v, own)
	})
}

func TestCopyBackSparesAForkWhoseStartIsLost(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		own := slices.Clone(r.content[v.ID()])
		other := r.eraseTakeover(v, -1, func(*cache.Volume) {})
		r.set.Remove(r.mirror)
		r.write(other, 30)
		r.content[v.ID()] = own
		r.write(v, 1)
		r.wantNoCopyBack(v, own)
	})
}

// wantNoCopyBack checks that a copy from the mirror to the first bucket fails, and leaves v's content there.
func (r *rig) wantNoCopyBack(v *cache.Volume, content []byte) {
	if _, err := (&volumelog.Mirror{From: r.second, To: r.first}).Run(r.ctx); !errors.Is(err, volumelog.ErrDiverged) {
		r.t.Errorf("Run: %v", err)
	}
	r.content[v.ID()] = content
	r.restore(r.copyOf(r.first), v.ID(), cache.RestoreOptions{})
}

// The restored volume's mirror is the bucket of its former owner.
func TestCheckBehindFindsAFormerOwnersWrites(t *testing.T) {
	for _, wroteOn := range []bool{false, true} {
		run(t, nil, func(r *rig) {
			v := r.create("v")
			r.must(r.mirror.Wait(r.ctx, v.ID()))
			r.set.Remove(r.mirror)
			other := r.restore(r.second, v.ID(), cache.RestoreOptions{})
			if wroteOn {
				r.write(v, 1)
			}
			rolledBack := r.copyOf(r.first)
			r.write(other, 1)
			u := other.Uploaded()
			check := func(name string, u volumelog.Uploaded, source objectstore.Bucket, refused bool) {
				err := (&volumelog.Pair{From: source, To: r.first}).CheckBehind(r.ctx, v.ID(), u)
				if refused && !errors.Is(err, volumelog.ErrDiverged) || !refused && err != nil {
					r.t.Errorf("the former owner wrote on: %v; %s: %v", wroteOn, name, err)
				}
			}
			check("the owner remembers its restore", u, nil, wroteOn)
			restarted := volumelog.Uploaded{Epoch: u.Epoch, Generation: u.Generation, Writer: u.Writer}
			check("its bucket is intact", restarted, r.second, wroteOn)
			check("its bucket was rolled back", restarted, rolledBack, true)
			check("its bucket was emptied", restarted, objectstore.NewMem(), true)
			check("its bucket is lost", restarted, nil, true)
		})
	}
}
