package cluster

import (
	"fmt"
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestReadsSeeCompletedChanges(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		ctx := t.Context()
		nodes, _ := StartCluster(t, 3)
		var clients []*api.Client
		for _, n := range nodes {
			c, err := api.NewClient("unix:"+n.Parts.Cfg.API.Socket, api.ClientOptions{})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			clients = append(clients, c)
		}
		// Each read reports whether it shows the volume with its label.
		reads := []func(c *api.Client, name string) (bool, error){
			func(c *api.Client, name string) (bool, error) {
				all, err := c.Volumes(ctx)
				return slices.ContainsFunc(all, func(v api.Volume) bool { return v.Name == name && len(v.Labels) > 0 }), err
			},
			func(c *api.Client, name string) (bool, error) {
				v, err := c.Volume(ctx, name)
				if api.CodeOf(err) == api.CodeNotFound {
					err = nil
				}
				return len(v.Labels) > 0, err
			},
			func(c *api.Client, name string) (bool, error) {
				o, err := c.Overview(ctx)
				return slices.ContainsFunc(o.Volumes, func(v api.VolumeSummary) bool { return v.Name == name && len(v.Labels) > 0 }), err
			},
		}
		for round := range 9 {
			name, writer := fmt.Sprint("v", round), clients[round%3]
			expect := func(want bool, err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
				for _, c := range []*api.Client{clients[(round+1)%3], clients[(round+2)%3]} {
					got, err := reads[round/3](c, name)
					if err != nil || got != want || c.Stale() {
						t.Errorf("round %d: another node shows the volume: %v, want %v: %v", round, got, want, err)
					}
				}
			}
			_, err := writer.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 1 << 20})
			expect(false, err)
			_, err = writer.ChangeLabels(ctx, name, api.ChangeLabels{Set: map[string]string{"k": "v"}})
			expect(true, err)
			if round < 8 {
				expect(false, writer.DeleteVolume(ctx, name, api.DeleteVolume{Purge: true}))
			}
		}

		for _, n := range nodes[1:] {
			if err := n.Parts.Member.Raft.Close(); err != nil {
				t.Fatal(err)
			}
		}
		for i, read := range reads {
			if got, err := read(clients[0], "v8"); !got || err != nil || !clients[0].Stale() {
				t.Errorf("read %d without a quorum: found %v, stale %v: %v", i, got, clients[0].Stale(), err)
			}
		}
	})
}
