package cluster

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// A restarted owner no longer has the records that it has uploaded. It cannot commit without the
// outdated replica, so it must send that one to the bucket before it serves.
func TestRestartedOwnerServesWithOutdatedReplica(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t := w.T
		site, d, nodes := ReplicatedDisk(w)
		owner, outdated := nodes[0], nodes[1]
		d.MustHoldAt(owner, 'a')
		outdated.Crash()
		d.MustFill('b')
		NoError(t, ErrorOf(owner.Client.CreateSnapshot(t.Context(), "v", api.CreateSnapshot{Name: "s"}))) // saves the map
		time.Sleep(time.Second)
		d.MustFill('c')
		site.Crash()
		NoError(t, outdated.Start())
		NoError(t, owner.Start())
		time.Sleep(10 * time.Second)
		if v := owner.DescribeVolume("v"); v.State != "available" {
			t.Fatalf("the volume is %s, although two of three nodes run: %s", v.State, Briefly(v.Replicas))
		}
		d.MustHoldAt(outdated, 'c')
		owner.Crash()
		NoError(t, nodes[2].Start())
		time.Sleep(10 * time.Second)
		d.MustHoldAt(outdated, 'c')
	})
}
