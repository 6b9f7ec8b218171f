package main

import (
	"context"
	"fmt"

	"github.com/isergate/isergate/gateway/api"
)

// newCluster starts three nodes. The arguments are those of newGateway.
func (h *harness) newCluster(ctx context.Context, bucket string, journal int64, more string, env []string) (nodes []*gateway, err error) {
	for i := range 3 {
		port, err := h.holdPort()
		if err != nil {
			return nil, err
		}
		settings := fmt.Sprintf("cluster:\n  listen: 127.0.0.1:%d\n", port)
		if h.o.Lease > 0 {
			settings += fmt.Sprintf("  lease: %v\n", h.o.Lease)
		}
		g, err := h.newGateway(ctx, fmt.Sprintf("node%d", i+1), bucket, journal, more+settings, env)
		if err != nil {
			return nil, err
		}
		if nodes = append(nodes, g); i == 0 {
			err = g.client.InitCluster(ctx)
		} else {
			var t api.Token
			if t, err = nodes[0].client.NewToken(ctx, api.NewToken{}); err == nil {
				err = g.client.JoinCluster(ctx, api.JoinCluster{Token: t.Token})
			}
		}
		if err == nil {
			err = g.member(ctx) // it starts anew
		}
		if err != nil {
			return nil, err
		}
	}
	return nodes, nil
}

// member waits until the gateway serves as the member of a cluster.
func (g *gateway) member(ctx context.Context) error {
	return poll(ctx, startPatience, func() (bool, error) {
		if err := g.process.ended(); err != nil {
			return false, err
		}
		c, err := g.client.Cluster(ctx)
		if err != nil || !c.Member {
			return false, nil
		}
		s, err := g.client.Status(ctx)
		return err == nil && s.State == api.Serving, nil
	})
}

// replicated waits until all nodes have everything that was written to a volume.
func (g *gateway) replicated(ctx context.Context, volume string, nodes int) error {
	return poll(ctx, waitPatience, func() (bool, error) {
		v, err := g.client.Volume(ctx, volume)
		if err != nil {
			return false, err
		}
		synced := 0
		for _, r := range v.Replicas {
			if r.InSync {
				synced++
			}
		}
		return synced == nodes, nil
	})
}
