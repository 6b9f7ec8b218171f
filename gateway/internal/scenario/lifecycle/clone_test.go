package lifecycle

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
)

// fillAndSnapshot creates a volume whose snapshot "s" holds content(data), and then overwrites it.
func (n *node) fillAndSnapshot(name, data string) {
	n.t.Helper()
	check(n.t, n.create(name))
	n.attach(name, func(l *initiator.LUN) error {
		check(n.t, l.Write(n.t.Context(), 0, content(data), false))
		_, err := n.CreateSnapshot(n.t.Context(), name, api.CreateSnapshot{Name: "s"})
		check(n.t, err)
		return l.Write(n.t.Context(), 0, content("later"), false)
	})
}

func (n *node) clone(parent, name string) error {
	_, err := n.CloneVolume(api.Idempotent(n.t.Context()), parent, api.CloneVolume{Snapshot: "s", Name: name})
	return err
}

func (n *node) awaitClonesSettled() {
	n.t.Helper()
	eventually(n.t, "no clone is unfinished", func() bool {
		left, _ := filepath.Glob(n.dir + "/data/cloning-*")
		return left == nil
	})
}

func TestLifecycleClone(t *testing.T) {
	inBothModes(t, func(t *testing.T, site []*node) {
		n, other := site[0], site[len(site)-1]
		for name, step := range steps(site, "clone: intent written", "clone: created", "clone: detached", "clone: listed", "opened") {
			parent := "parent-" + name
			n.fillAndSnapshot(parent, name)
			n.awaitOpen()
			n.crashAt(step, func() error { // not idempotent, or the next owner would complete it
				_, err := other.CloneVolume(t.Context(), parent, api.CloneVolume{Snapshot: "s", Name: name})
				return err
			})
			n.start()
			n.awaitClonesSettled()
			if committed := step == "clone: listed" || step == "opened"; n.lists(name) != committed || !committed && n.inBucket(name) != 0 {
				t.Fatalf("%s: listed: %v, in the bucket: %d", step, n.lists(name), n.inBucket(name))
			}
			n.healthy(parent)
			check(t, n.clone(parent, name))
			if clones := n.healthy(parent).Snapshots.Clones; len(site) == 1 && clones != 1 {
				t.Errorf("%s: the snapshot has %d clones", step, clones)
			}
			check(t, n.DeleteVolume(t.Context(), parent, api.DeleteVolume{Purge: true}))
			n.verify(name)
			if found := n.inBucket(name); found != 1 {
				t.Errorf("%s: %d volumes in the bucket", step, found)
			}
			check(t, n.DeleteVolume(t.Context(), name, api.DeleteVolume{Purge: true}))
		}
	})
}

// The removal of an intent is not synced, so one can return after a power cut.
func TestStaleCloneIntentPurgesNoData(t *testing.T) {
	t.Parallel()
	n := newSite(t, 1, "file://"+t.TempDir()+"/bucket")[0]
	n.fillAndSnapshot("parent", "old")
	check(t, n.clone("parent", "v"))
	n.write("v")
	check(t, os.WriteFile(n.dir+"/data/cloning-"+n.healthy("v").UUID, []byte(n.bucket), 0o600))
	n.crashAt("dropped", func() error { return n.DeleteVolume(t.Context(), "v", api.DeleteVolume{}) })
	n.start()
	n.awaitClonesSettled()
	check(t, n.restore("v"))
	n.verify("v")
}
