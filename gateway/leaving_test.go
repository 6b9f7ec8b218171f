package gateway

import (
	"fmt"
	"testing"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/member"
)

// A node can be stopped while it lets go of its replicas.
func TestStopWhileDraining(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		nodes, _ := startCluster(t, 2)
		a, b := nodes[0], nodes[1]
		for i := range 6 {
			createVolume(t, a, api.CreateVolume{Name: fmt.Sprint("v", i), SizeBytes: 1 << 20})
		}
		until(t, "all volumes are in sync", func() bool {
			for _, c := range a.member.Raft.State().Configurations {
				if len(c.InSync) != 2 {
					return false
				}
			}
			return true
		})
		if err := a.ChangeNode(t.Context(), b.member.Raft.ID().String(), api.ChangeNode{State: "draining"}); err != nil {
			t.Fatal(err)
		}
		until(t, "a replica leaves", func() bool { // the first of six: this node is about to let go of it, or has just done so
			for _, v := range b.volumes.Load().All() {
				if !v.Copy.Wanted() {
					return true
				}
			}
			return false
		})
		for _, v := range b.volumes.Load().All() {
			if v.Engine() != nil {
				continue
			}
			state := b.catalog.State()
			if d := v.Describe(&state); d.State != string(cache.StateStandby) || d.Reason == "" || d.Forecast.FullInSeconds != nil {
				t.Errorf("a volume that is not here any more: %+v", d)
			}
		}
		b.volumes.Load().Stop() // as Stop does it, when all volumes have other owners
		stopNode(t, b)
	})
}

// Whatever a node is asked that was removed, it says so: what it knows of the cluster is old.
func TestRemovedNodeSaysSo(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		nodes, _ := startCluster(t, 2)
		a, b := nodes[0], nodes[1]
		ctx := t.Context()
		if err := a.ChangeNode(ctx, b.member.Raft.ID().String(), api.ChangeNode{State: "gone"}); err != nil {
			t.Fatal(err)
		}
		until(t, "it knows that it was removed", b.member.Expelled)
		_, volumes := socketClient(t, b).Volumes(ctx)
		_, volume := socketClient(t, b).Volume(ctx, "v")
		_, target := socketClient(t, b).CreateTarget(ctx, api.CreateTarget{Name: "iqn.2026-11.com.example:t"})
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

func socketClient(t testing.TB, n *Node) *api.Client {
	t.Helper()
	c, err := api.NewClient("unix:"+n.cfg.API.Socket, api.ClientOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}
