package lifecycle

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
)

// inBothModesIfLong leaves the cluster, where each crash costs a failover, to the long tests.
func inBothModesIfLong(t *testing.T, scenario func(t *testing.T, site []*node)) {
	if testtier.Long.On() {
		inBothModes(t, scenario)
		return
	}
	t.Parallel()
	scenario(t, newSite(t, 1, "file://"+t.TempDir()+"/bucket"))
}

func (n *node) writeContent(volume, data string) {
	n.t.Helper()
	n.attach(volume, func(l *initiator.LUN) error { return l.Write(n.t.Context(), 0, content(data), false) })
}

func ownerOf(site []*node, volume string) *node {
	owner := site[0].healthy(volume).Owner
	for _, n := range site {
		if s, err := n.Status(n.t.Context()); err == nil && s.Node == owner {
			return n
		}
	}
	return site[0]
}

func (n *node) trash(volume string, seconds float64) error {
	return n.DeleteVolume(api.Idempotent(n.t.Context()), volume, api.DeleteVolume{PurgeAfterSeconds: &seconds})
}

func (n *node) awaitGone(id string) {
	n.t.Helper()
	eventually(n.t, "the volume is purged", func() bool {
		_, err := n.Volume(n.t.Context(), id)
		return api.ReasonOf(err) == api.ReasonVolumeNotFound
	})
}

func TestLifecycleTrash(t *testing.T) {
	inBothModesIfLong(t, func(t *testing.T, site []*node) {
		n := site[0]
		if len(site) == 1 {
			n.fill("kept") // its data is only in the journal
			n.crashAt("trash: marked", func() error { return n.trash("kept", 3600) })
			n.start()
			check(t, n.trash("kept", 3600))
			_, err := n.UndeleteVolume(t.Context(), "kept", api.UndeleteVolume{})
			check(t, err)
			n.verify("kept")
		}
		all := []string{"trash: due", "purge: tombstoned", "snapshot: deleted"}
		for name, step := range steps(site, all...) {
			n.fill(name)
			id, owner := n.healthy(name).UUID, ownerOf(site, name)
			_, err := n.CreateSnapshot(t.Context(), id, api.CreateSnapshot{Name: "s", Retain: true})
			check(t, err)
			owner.crashAt(step, func() error {
				check(t, n.trash(id, 1))
				return n.DeleteSnapshot(t.Context(), id, "s")
			})
			owner.start()
			eventually(t, "the snapshot is deleted", func() bool {
				return n.DeleteSnapshot(api.Idempotent(t.Context()), id, "s") == nil || !n.lists(name+".deleted-"+id[:8])
			})
			n.fill(name) // a successor
			n.awaitGone(id)
			n.verify(name)
			n.flush(name)
			if found := n.inBucket(name) + n.inBucket(name+".deleted-"+id[:8]); found != 1 {
				t.Errorf("%s: %d volumes in the bucket", step, found)
			}
		}
	})
}

// The owner has found the time to be up, and the undelete commits first.
func TestUndeleteAtTheLastMoment(t *testing.T) {
	t.Parallel()
	n := newSite(t, 1, "file://"+t.TempDir()+"/bucket")[0]
	n.fill("v")
	n.pauseAt("trash: due", func() error { return n.trash("v", 1) }, func() {
		_, err := n.UndeleteVolume(t.Context(), "v", api.UndeleteVolume{})
		check(t, err)
		check(t, n.trash("v", 3600))
	})
	check(t, n.create("later"))
	id := n.healthy("later").UUID
	check(t, n.trash(id, 1))
	n.awaitGone(id)
	_, err := n.UndeleteVolume(t.Context(), "v", api.UndeleteVolume{})
	check(t, err)
	n.verify("v")
}
