package volumes

import (
	"context"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestHistoryAttributesWaits(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		nodes, _ := StartCluster(t, 2)
		local := CreateVolume(t, nodes[0], api.CreateVolume{Name: "local", SizeBytes: 1 << 20, Ack: "local"})
		object := CreateVolume(t, nodes[0], api.CreateVolume{Name: "object", SizeBytes: 1 << 20, Ack: "object"})
		quorum := CreateVolume(t, nodes[0], api.CreateVolume{Name: "quorum", SizeBytes: 1 << 20, DirtyBudgetBytes: cache.MinDirtyBudget})
		var objectWrites float32
		for _, n := range nodes {
			if v := n.VolumeByID(local.ID); v != nil && v.Copy.Assigned() {
				WriteBlocks(t, v.Medium(), 0, make([]byte, 4096))
				ReadBlocks(t, v.Medium(), 0, 8)
			}
			if v := n.VolumeByID(object.ID); v != nil && v.Copy.Assigned() {
				// This bucket takes no simulated time. An upload is delayed only once the replica has joined.
				Until(t, "a write waits for the bucket", func() bool {
					WriteBlocks(t, v.Medium(), 0, make([]byte, 4096))
					objectWrites++
					return v.Engine().Waits().Bucket > 0
				})
			}
			if v := n.VolumeByID(quorum.ID); v != nil && v.Copy.Assigned() {
				Until(t, "a write waits for the replica", func() bool {
					WriteBlocks(t, v.Medium(), 0, make([]byte, 1<<20))
					return v.Engine().Waits().Replication > 0
				})
				impatient, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				defer cancel()
				for { // fill the dirty budget
					l, err := v.Engine().Reserve(impatient, 0, 1<<20)
					if err != nil {
						break
					}
					defer l.Abort()
				}
			}
		}
		for _, n := range nodes {
			c := SocketClient(t, n)
			for name, shows := range map[string]func(w api.Waits, commands float32) bool{
				"local": func(w api.Waits, commands float32) bool {
					return w.JournalSeconds > 0 && w.S3Seconds == 0 && commands == 2
				},
				"object": func(w api.Waits, commands float32) bool { return w.S3Seconds > 0 && commands == objectWrites },
				"quorum": func(w api.Waits, _ float32) bool { return w.ReplicationSeconds > 0 && w.BackpressureSeconds > 0 },
			} {
				Until(t, "the history shows the commands of volume "+name, func() bool {
					h, err := c.VolumeHistory(t.Context(), name)
					var commands float32
					for _, s := range h.Samples {
						commands += (s.ReadIOPS + s.WriteIOPS) * float32(h.StepSeconds)
					}
					return err == nil && shows(h.Waits, commands)
				})
			}
		}
	})
}
