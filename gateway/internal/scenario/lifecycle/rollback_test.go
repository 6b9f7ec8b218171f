package lifecycle

import (
	"bytes"
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
)

func checkRollbackExcludes(t *testing.T, owner, other *node) {
	const target = "iqn.2026-11.com.example:lifecycle"
	owner.fillAndSnapshot("v", "v")
	owner.pauseAt("rollback: marked", func() error { return owner.rollBack("v") }, func() {
		_, mapping := other.MapLUN(t.Context(), target, api.MapLUN{Volume: "v"})
		for verb, err := range map[string]error{
			"map": mapping, "rollback": other.rollBack("v"), "delete": other.DeleteVolume(t.Context(), "v", api.DeleteVolume{}),
		} {
			if api.ReasonOf(err) != api.ReasonInProgress {
				t.Fatalf("%s during a rollback: %v", verb, err)
			}
		}
	})
	other.verify("v")
}

func (n *node) rollBack(name string) error {
	_, err := n.RollbackVolume(n.t.Context(), name, api.RollbackVolume{Snapshot: "s"})
	return err
}

func TestLifecycleRollback(t *testing.T) {
	inBothModes(t, func(t *testing.T, site []*node) {
		n, other := site[0], site[len(site)-1]
		checkRollbackExcludes(t, n, other)
		for name, step := range steps(site, "rollback: done", "rollback: marked") {
			rollBack := func() error { return other.rollBack(name) }
			reported := func() bool {
				all, _ := other.ClusterEvents(t.Context(), name)
				return slices.ContainsFunc(all.Items, func(e api.Event) bool { return e.Type == "rollback_interrupted" })
			}
			n.fillAndSnapshot(name, name)
			n.crashAt(step, rollBack)
			if n != other && step == "rollback: marked" {
				eventually(t, "the next owner clears the mark", reported)
			}
			n.start()
			eventually(t, "the mark is cleared", reported)
			if step == "rollback: marked" {
				got := make([]byte, 512)
				n.attach(name, func(l *initiator.LUN) error { return l.Read(t.Context(), 0, got) })
				if !bytes.HasPrefix(content("later"), got) {
					t.Fatalf("before its rollback the volume holds %q", got[:16])
				}
				check(t, rollBack())
			}
			n.verify(name)
		}
	})
}
