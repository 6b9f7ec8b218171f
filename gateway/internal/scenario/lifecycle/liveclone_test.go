package lifecycle

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestLifecycleLiveClone(t *testing.T) {
	inBothModesIfLong(t, func(t *testing.T, site []*node) {
		n, other := site[0], site[len(site)-1]
		all := []string{"clone: snapshot taken", "clone: created", "clone: listed"}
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
			if len(site) > 1 { // the new owner learns of an abandoned clone from the bucket
				eventually(t, "the abandoned clone is released", func() bool {
					_, _ = n.CollectVolume(t.Context(), parent, api.CollectVolume{})
					return n.healthy(parent).Snapshots.Clones == 1
				})
			}
			if s := n.healthy(parent).Snapshots; s.Count != 0 || s.Clones != 1 || n.inBucket(name) != 1 {
				t.Errorf("%s: snapshots %+v, %d clones in the bucket", step, s, n.inBucket(name))
			}
		}
	})
}
