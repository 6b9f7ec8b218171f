package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/procedure"
)

func (c *cli) volumeMove() *cobra.Command {
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "move NAME NODE", Short: "Make a cluster node the owner of a volume", Args: cobra.ExactArgs(2),
		Long: `Make a cluster node the owner of a volume, giving it a replica first if necessary.

The volume stays there, and returns after a failover, until "isergate volume move --undo".`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			stop := c.progress(func() string { return "volume move: waiting for node " + args[1] })
			err := node.MoveVolume(ctx, args[0], api.MoveVolume{Node: args[1], TimeoutSeconds: timeout.Seconds()})
			if stop(); err != nil {
				return err
			}
			return c.done(`Node %s owns volume %s, and stays preferred until "isergate volume move --undo %[2]s".`, args[1], args[0])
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
	var ignored ignoredHosts
	cmd := &cobra.Command{
		Use: "maintain NODE", Short: "Hand over a node's volumes for planned downtime, keeping its replicas", Args: cobra.ExactArgs(1),
		Long: `Hand over a node's volumes for planned downtime, keeping its replicas. The command succeeds once the
cluster and the hosts can do without the node.

It first waits until each host that is logged in to the node has a working path through another server.
If one has none, the command names it and fails, and the maintenance does not begin. An ignored host
loses its disks while the node is down, unless it logs in elsewhere, as at a redirecting portal.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			name := args[0]
			waiting, cancel := context.WithTimeout(ctx, wait)
			defer cancel()
			if wait > 0 {
				if err := c.awaitOtherPaths(waiting, node, name, ignored); err != nil {
					return err
				}
			}
			if err := node.StartMaintenance(ctx, name, api.StartMaintenance{DurationSeconds: length.Seconds()}); err != nil {
				return err
			}
			if wait == 0 {
				c.warnOfDependentHosts(ctx, node, name)
				return c.done("Node %s is entering maintenance: see \"isergate cluster list\".", name)
			}
			if err := c.awaitMaintenance(waiting, node, name, ignored); err != nil {
				return err
			}
			if ignored.all || len(ignored.names) > 0 {
				c.warnOfDependentHosts(ctx, node, name)
			}
			return c.done("Node %[1]s can be stopped. When it is back, run there: %[2]s && isergate cluster resume %[1]s", name, procedure.Wait)
		}),
	}
	cmd.Flags().Var(newDuration(&length, time.Hour), "for", "length of the maintenance")
	cmd.Flags().Var(newDuration(&wait, time.Minute), "wait", "wait up to this long until the node can be stopped")
	cmd.Flags().StringArrayVar(&ignored.names, "ignore-host", nil, "proceed although this `HOST` has no other path; repeat it for several")
	cmd.Flags().BoolVar(&ignored.all, "ignore-all-hosts", false, "proceed whichever hosts have no other path")
	return cmd
}

// ignoredHosts are those that the operator allows a maintenance to cut off.
type ignoredHosts struct {
	names []string
	all   bool
}

// pending says why the other hosts need a node, or returns "".
func (h ignoredHosts) pending(n api.ClusterNode) string {
	if h.all {
		return ""
	}
	if len(n.CutsOff) == 0 {
		return n.PathsPending // its sessions may be unknown
	}
	if rest := slices.DeleteFunc(slices.Clone(n.CutsOff), func(host string) bool { return slices.Contains(h.names, host) }); len(rest) > 0 {
		return "that would cut off " + hostNames(rest)
	}
	return ""
}

// pathsTimeout bounds one request for the paths, which asks every node.
const pathsTimeout = 10 * time.Second

// awaitOtherPaths precedes a maintenance, so that a refusal changes nothing. It leaves other errors,
// such as an unknown node or a lost quorum, to the request that follows.
func (c *cli) awaitOtherPaths(ctx context.Context, node *api.Client, name string, ignored ignoredHosts) error {
	var last api.ClusterNode
	text, _ := c.poll(ctx, "cluster maintain", func() (string, error) {
		asking, cancel := context.WithTimeout(context.WithoutCancel(ctx), pathsTimeout) // a short wait still gets one answer
		defer cancel()
		s, err := node.Cluster(asking)
		if at := nodeIndex(s, name); err == nil && s.Error == "" && at >= 0 {
			last = s.Nodes[at]
		}
		return ignored.pending(last), nil
	})
	if text == "" {
		return nil
	}
	for _, host := range ignored.names {
		if !slices.Contains(last.CutsOff, host) {
			c.note("--ignore-host %s has no effect: no host of that name depends on node %s", printable(host), name)
		}
	}
	state := "the maintenance has not begun"
	if last.MaintenanceUntil != nil {
		state = fmt.Sprintf(`it stays in maintenance until "isergate cluster resume %s"`, name)
	}
	return api.Errorf(api.CodeTimeout, "do not stop node %s: %s; %s; %s; to accept the outage, add --ignore-host HOST",
		name, ignored.pending(last), state, connectAdvice)
}

func (c *cli) awaitMaintenance(ctx context.Context, node *api.Client, name string, ignored ignoredHosts) error {
	text, err := c.poll(ctx, "cluster maintain", func() (string, error) {
		s, err := node.Cluster(ctx)
		if err != nil {
			return "the gateway does not answer", nil
		}
		at := nodeIndex(s, name)
		if at < 0 || s.Nodes[at].MaintenanceUntil == nil {
			return "", api.Errorf(api.CodeConflict, "the maintenance of node %s ended before the node could be stopped", name)
		}
		if n := s.Nodes[at]; n.MaintenancePending != n.PathsPending {
			return n.MaintenancePending, nil
		}
		return ignored.pending(s.Nodes[at]), nil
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
