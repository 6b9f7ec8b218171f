package cluster

import (
	"testing"
	"time"
)

// The length of an outage counts from that time.
func TestLastEntryHasATimeAfterASnapshot(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 1)
		n := f.nodes[0]
		n.stalled.Store(int64(time.Hour)) // no more renewals
		f.must(n.set("a", "1"))
		f.must(n.raft().Snapshot().Error())
		n.stop()
		left, err := Inspect(n.opt.Dir)
		f.must(err)
		if age := time.Since(left.Until); age > time.Second {
			t.Errorf("the last entry is %v old", age)
		}
	})
}
