package volume_test

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestLifecycleLiveClone(t *testing.T) {
	inBothModes(t, func(t *testing.T, site []*node) {
		n, other := site[0], site[len(site)-1]
		all := []string{"clone: snapshot taken", "clone: created", "clone: listed"}
		if len(site) > 1 {
			all = all[:1] // each crash costs a failover
		}
		for name, step := range steps(site, all...) {
			parent := "parent-" + name
			check(t, n.create(parent))
			n.writeContent(parent, name)
			clone := func() error {
				_, err := other.CloneVolume(api.Idempotent(t.Context()), parent, api.CloneVolume{Name: name})
				return err
			}
			owner := ownerOf(site, parent)
			owner.crashAt(step, clone)
			owner.start()
			owner.awaitClonesSettled()
			eventually(t, "the temporary snapshot is deleted", func() bool { return n.healthy(parent).Snapshots.Count == 0 })
			check(t, clone())
			n.verify(name)
			if s := n.healthy(parent).Snapshots; s.Count != 0 || s.Clones != 1 || n.inBucket(name) != 1 {
				t.Errorf("%s: snapshots %+v, %d clones in the bucket", step, s, n.inBucket(name))
			}
		}
	})
}
