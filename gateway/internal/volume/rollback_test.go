package volume_test

import (
	"bytes"
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
)

func TestLifecycleRollback(t *testing.T) {
	inBothModes(t, func(t *testing.T, site []*node) {
		n, other := site[0], site[len(site)-1]
		for name, step := range steps(site, "rollback: marked", "rollback: done") {
			rollBack := func() error {
				_, err := other.RollbackVolume(t.Context(), name, api.RollbackVolume{Snapshot: "s"})
				return err
			}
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
