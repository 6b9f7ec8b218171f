package main

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
)

// newCluster starts three nodes. The arguments are those of newGateway.
func (h *harness) newCluster(ctx context.Context, bucket string, journal int64, more string, env []string) (nodes []*gateway, err error) {
	lease, err := h.lease(ctx)
	if err != nil {
		return nil, err
	}
	for i := range 3 {
		port, err := h.holdPort()
		if err != nil {
			return nil, err
		}
		name := fmt.Sprint("node", i+1)
		settings := fmt.Sprintf("name: %s\ncluster:\n  listen: 127.0.0.1:%d\n  lease: %v\n", name, port, lease)
		g, err := h.newGateway(ctx, name, bucket, journal, more+settings, env)
		if err != nil {
			return nil, err
		}
		g.lease = lease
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

// lease returns -lease, or else the lease in the configuration that the binary's "init" writes.
func (h *harness) lease(ctx context.Context) (time.Duration, error) {
	if h.o.Lease > 0 {
		return h.o.Lease, nil
	}
	dir := filepath.Join(h.dir, "init")
	args := []string{"init", "--dir", dir, "--data-dir", dir + "-data", "--bucket", "file://" + dir + "-bucket", "--journal", "256MiB", "--read-cache", "64MiB"}
	for _, listener := range []string{"api", "cluster", "dashboard", "metrics", "portal"} {
		port, err := h.holdPort()
		if err != nil {
			return 0, err
		}
		args = append(args, fmt.Sprintf("--%s-port=%d", listener, port))
	}
	if out, err := exec.CommandContext(ctx, h.o.Isergate, args...).CombinedOutput(); err != nil {
		return 0, fmt.Errorf("isergate init, which chooses the lease unless -lease is given: %w: %s", err, out)
	}
	c, err := config.Load(filepath.Join(dir, "isergate.yaml"), config.Flags{})
	return c.Cluster.Lease, err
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

// replicated waits until every volume has so many copies in sync.
func (g *gateway) replicated(ctx context.Context, copies int) error {
	return poll(ctx, waitPatience, func() (bool, error) {
		time.Sleep(100 * time.Millisecond) // a listing costs all nodes CPU
		all, err := g.client.Volumes(ctx)
		lacksCopy := func(v api.Volume) bool { return inSync(v) < copies }
		return err == nil && !slices.ContainsFunc(all, lacksCopy), g.process.ended()
	})
}
