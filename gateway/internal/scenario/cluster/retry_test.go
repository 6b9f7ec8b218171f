package cluster

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestIdempotentRequests(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		members, _ := StartCluster(t, 2)
		for _, nodes := range [][]*Node{{StartNode(t, NodeConfig(t))}, members} {
			first, second := SocketClient(t, nodes[0]), SocketClient(t, nodes[len(nodes)-1])
			once, again := t.Context(), api.Idempotent(t.Context())
			errOf := func(_ any, err error) error { return err }
			want := func(reason api.Reason, err error) {
				t.Helper()
				if (err == nil) != (reason == "") || err != nil && api.ReasonOf(err) != reason {
					t.Fatalf("%d nodes: %v (%s), want %q", len(nodes), err, api.ReasonOf(err), reason)
				}
			}
			create := api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Labels: &api.Labels{"claim": "1"}}
			for _, c := range []*api.Client{first, second} {
				want("", errOf(c.CreateVolume(again, create)))
				want("", errOf(c.CreateTarget(again, api.CreateTarget{Name: IQN})))
				want("", errOf(c.MapLUN(again, IQN, api.MapLUN{Volume: "v"})))
				if acl, err := c.AddACL(again, IQN, api.AddACL{Initiator: Initiator}); err != nil || acl.Replaced != nil {
					t.Errorf("%+v, %v", acl, err)
				}
				want("", c.UnmapVolume(again, IQN, 0, "predecessor"))
				want(api.ReasonVolumeMapped, c.DeleteVolume(again, "v", api.DeleteVolume{}))
			}
			want(api.ReasonAlreadyExists, errOf(first.CreateVolume(once, create)))
			want(api.ReasonAlreadyMapped, errOf(first.MapLUN(again, IQN, api.MapLUN{Volume: "v", LUN: new(1)})))
			for _, change := range []func(*api.CreateVolume){
				func(r *api.CreateVolume) { r.SizeBytes *= 2 },
				func(r *api.CreateVolume) { r.BlockSize = 4096 },
				func(r *api.CreateVolume) { r.Ack = "object" },
				func(r *api.CreateVolume) { r.Target = IQN + "2" },
				func(r *api.CreateVolume) { r.Labels = &api.Labels{"claim": "2"} },
			} {
				other := create
				change(&other)
				want(api.ReasonAlreadyExists, errOf(second.CreateVolume(again, other)))
			}
			for _, c := range []*api.Client{first, second} {
				want("", c.RemoveACL(again, IQN, Initiator))
				want("", c.UnmapVolume(again, IQN, 0, "v"))
				want("", c.DeleteVolume(again, "v", api.DeleteVolume{}))
				want("", c.DeleteTarget(again, IQN))
			}
			want(api.ReasonVolumeNotFound, second.DeleteVolume(once, "v", api.DeleteVolume{}))
			if s := nodes[0].Parts.Catalog.State(); len(s.Volumes)+len(s.Targets)+len(s.Labels) > 0 {
				t.Errorf("left behind: %+v", s)
			}
		}
	})
}
