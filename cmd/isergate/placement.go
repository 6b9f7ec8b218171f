package main

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

func (c *cli) volumeMove() *cobra.Command {
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "move NAME NODE", Short: "Make a cluster node the owner of a volume", Args: cobra.ExactArgs(2),
		Long: `Make a cluster node the owner of a volume, giving it a replica first if necessary.

The volume stays there, and returns after a failover, until "isergate volume release".`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			stop := c.progress(func() string { return "volume move: waiting for node " + args[1] })
			err := node.MoveVolume(ctx, args[0], api.MoveVolume{Node: args[1], TimeoutSeconds: timeout.Seconds()})
			if stop(); err != nil {
				return err
			}
			return c.done(`Node %s owns volume %s, and stays preferred until "isergate volume release %[2]s".`, args[1], args[0])
		}),
	}
	cmd.Flags().Var(newDuration(&timeout, 10*time.Minute), "timeout", "stop waiting after this long; the move continues")
	return cmd
}

func (c *cli) volumeRelease() *cobra.Command {
	return &cobra.Command{
		Use: "release NAME", Short: "Let the cluster choose a moved volume's owner again", Args: cobra.ExactArgs(1),
		RunE: c.acts((*api.Client).ReleaseVolume, "The cluster chooses the owner of volume %s."),
	}
}

func (c *cli) clusterMaintain() *cobra.Command {
	var length, wait time.Duration
	cmd := &cobra.Command{
		Use: "maintain NODE", Short: "Hand over a node's volumes for planned downtime, keeping its replicas", Args: cobra.ExactArgs(1),
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			if err := node.StartMaintenance(ctx, args[0], api.StartMaintenance{DurationSeconds: length.Seconds()}); err != nil {
				return err
			}
			if wait == 0 {
				return c.done("Node %s is entering maintenance: see \"isergate cluster list\".", args[0])
			}
			if err := c.awaitMaintenance(ctx, node, args[0], wait); err != nil {
				return err
			}
			return c.done("Node %[1]s can be stopped. When it is back, run: isergate cluster resume %[1]s", args[0])
		}),
	}
	cmd.Flags().Var(newDuration(&length, time.Hour), "for", "length of the maintenance")
	cmd.Flags().Var(newDuration(&wait, time.Minute), "wait", "wait up to this long until the node can be stopped")
	return cmd
}

func (c *cli) awaitMaintenance(ctx context.Context, node *api.Client, name string, wait time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	text, err := c.poll(ctx, "cluster maintain", func() (string, error) {
		s, err := node.Cluster(ctx)
		if err != nil {
			return "the gateway does not answer", nil
		}
		if at := nodeIndex(s, name); at >= 0 && s.Nodes[at].MaintenanceUntil != nil {
			return s.Nodes[at].MaintenancePending, nil
		}
		return "", api.Errorf(api.CodeConflict, "the maintenance of node %s ended before the node could be stopped", name)
	})
	if text != "" {
		return api.Errorf(api.CodeTimeout, "do not stop node %s yet: %s; it stays in maintenance until \"isergate cluster resume %[1]s\"", name, text)
	}
	return err
}

func (c *cli) clusterResume() *cobra.Command {
	return &cobra.Command{
		Use: "resume NODE", Short: "End a node's maintenance", Args: cobra.ExactArgs(1),
		RunE: c.acts((*api.Client).EndMaintenance, "Node %s accepts volumes again."),
	}
}
