package cluster

import (
	"fmt"
	"testing"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/member"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// A node can be stopped while it lets go of its replicas.
func TestStopWhileDraining(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		nodes, _ := StartCluster(t, 2)
		a, b := nodes[0], nodes[1]
		for i := range 6 {
			CreateVolume(t, a, api.CreateVolume{Name: fmt.Sprint("v", i), SizeBytes: 1 << 20})
		}
		Until(t, "all volumes are in sync", func() bool {
			for _, c := range a.Parts.Member.Raft.State().Configurations {
				if len(c.InSync) != 2 {
					return false
				}
			}
			return true
		})
		if err := a.ChangeNode(t.Context(), b.Parts.Member.Raft.ID().String(), api.ChangeNode{State: "draining"}); err != nil {
			t.Fatal(err)
		}
		Until(t, "a replica leaves", func() bool { // the first of six: this node is about to let go of it, or has just done so
			for _, v := range b.Parts.Volumes.Load().All() {
				if !v.Copy.Wanted() {
					return true
				}
			}
			return false
		})
		for _, v := range b.Parts.Volumes.Load().All() {
			if v.Engine() != nil {
				continue
			}
			state := b.Parts.Catalog.State()
			if d := v.Describe(&state); d.State != string(cache.StateStandby) || d.Reason == "" || d.Forecast.FullInSeconds != nil {
				t.Errorf("a volume that is not here any more: %+v", d)
			}
		}
		b.Parts.Volumes.Load().Stop() // as Stop does it, when all volumes have other owners
		StopNode(t, b)
	})
}

// Whatever a node is asked that was removed, it says so: what it knows of the cluster is old.
func TestRemovedNodeSaysSo(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		nodes, _ := StartCluster(t, 2)
		a, b := nodes[0], nodes[1]
		ctx := t.Context()
		if err := a.ChangeNode(ctx, b.Parts.Member.Raft.ID().String(), api.ChangeNode{State: "gone"}); err != nil {
			t.Fatal(err)
		}
		Until(t, "it knows that it was removed", b.Parts.Member.Expelled)
		_, volumes := SocketClient(t, b).Volumes(ctx)
		_, volume := SocketClient(t, b).Volume(ctx, "v")
		_, target := SocketClient(t, b).CreateTarget(ctx, api.CreateTarget{Name: "iqn.2026-11.com.example:t"})
		_, token := b.NewToken(ctx, api.NewToken{})
		for what, err := range map[string]error{
			"volumes": volumes, "volume": volume, "a new target": target, "a token": token, "a new cluster": b.InitCluster(ctx),
		} {
			if api.ReasonOf(err) != api.ReasonNotMember || err.Error() != member.ErrExpelled.Error() {
				t.Errorf("%s: %v", what, err)
			}
		}
	})
}
