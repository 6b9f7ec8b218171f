package cluster

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
)

func (n *node) setAck(volume uuid.UUID, ack cache.Level) {
	n.f.must(n.member.Update(n.f.ctx, func(s *meta.State) error {
		v := *s.Volume(volume)
		v.Policy.Ack, v.Policy.Flush = ack, cache.Quorum
		meta.Put(&s.Volumes, &v)
		return nil
	}))
}

// M6: only the successor of a dead process ends its lease.
func TestReleaseLease(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		leader := f.leader(f.nodes...)
		owner, other := without(f.nodes, leader)[0], without(f.nodes, leader)[1]
		v, id := f.volume("v", owner, leader, other), owner.member.identity()
		restart := func() {
			owner.restart()
			f.settled(f.nodes...)
		}
		owner.opt.Lease = time.Minute // so that it neither expires nor is renewed during an attempt
		restart()
		expect := func(what string, o Options, want bool) {
			t.Helper()
			released, err := ReleaseLease(f.ctx, o)
			if expired := leader.member.State().Lease(id.Node).Expired; released != want || expired != want {
				t.Fatalf("%s: released: %t (%v), expired: %t", what, released, err, expired)
			}
		}

		owner.setAck(v, cache.Quorum)
		expect("a second process", owner.opt, false)
		twin := owner.opt
		twin.Dir = t.TempDir()
		f.must(os.CopyFS(twin.Dir, os.DirFS(owner.opt.Dir)))
		expect("a current copy with the same address", twin, false)
		aside := owner.opt.Dir + ".aside"
		f.must(errors.Join(os.Rename(owner.opt.Dir, aside), os.Rename(twin.Dir, owner.opt.Dir)))
		expect("a copy in the place of the running original", owner.opt, false)
		f.must(errors.Join(os.Rename(owner.opt.Dir, twin.Dir), os.Rename(aside, owner.opt.Dir)))

		owner.setAck(v, cache.Local)
		owner.stop()
		expect("writes that only this journal may have", owner.opt, false)
		restart()
		owner.setAck(v, cache.Quorum)

		owner.stop()
		former := owner.opt
		owner.opt.Dir = t.TempDir()
		f.must(os.CopyFS(owner.opt.Dir, os.DirFS(former.Dir)))
		restart()
		expect("the directory that the node has moved from", former, false)

		owner.stop()
		expect("a restart", owner.opt, true)
		if leader.member.State().Configuration(v).Owner == id.Node {
			t.Error("the volume has no new owner yet")
		}
	})
}

func TestReleaseLeaseDoesNotWaitWithoutQuorum(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		owner := f.leader(f.nodes...)
		others := without(f.nodes, owner)
		owner.setAck(f.volume("v", owner, others[0], others[1]), cache.Quorum)
		owner.stop()
		others[0].stop()
		began := time.Now()
		if _, err := ReleaseLease(f.ctx, owner.opt); !errors.Is(err, ErrUnavailable) || time.Since(began) > 0 {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}
