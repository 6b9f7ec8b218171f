package clustercmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func clusterDrainCommand(c *cli.Env) *cobra.Command {
	var wait time.Duration
	drain := &cobra.Command{
		Use: "drain NODE", Short: "Move all volumes off a node", Args: cobra.ExactArgs(1),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			if err := node.ChangeNode(ctx, args[0], api.ChangeNode{State: "draining"}); err != nil {
				return err
			}
			warnFewer(ctx, c, node)
			warnOfDependentHosts(ctx, c, node, args[0])
			if wait == 0 {
				return c.Done("Node %s is draining: see \"isergate cluster list\".", args[0])
			}
			if err := awaitDrained(ctx, c, node, args[0], wait); err != nil {
				return err
			}
			return c.Done("Node %[1]s is drained. To remove it permanently: isergate cluster remove %[1]s", args[0])
		}),
	}
	drain.Flags().Var(cli.NewDuration(&wait, 0), "wait", "wait up to this long for the drain to finish, showing progress")
	return drain
}

// awaitDrained waits until a node, named as for the API, can be switched off.
func awaitDrained(ctx context.Context, c *cli.Env, node *api.Client, name string, wait time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	text, err := cmdshared.Poll(ctx, c, "cluster drain", func() (string, error) {
		s, err := node.Cluster(ctx)
		if err != nil {
			return "the gateway does not answer", nil
		}
		return drainPending(s, name)
	})
	if text != "" {
		return api.Errorf(api.CodeTimeout, "%s: the drain continues; see \"isergate cluster list\"", text)
	}
	return err
}

// drainPending says why a node is not drained yet, or returns "".
func drainPending(s api.Cluster, name string) (string, error) {
	at := nodeIndex(s, name)
	switch {
	case s.Health == "removed" && at < 0:
		return "", nil
	case s.Health != "working":
		return "this node's view of the cluster may be stale", nil
	case at < 0: // removed meanwhile
		return "", nil
	}
	switch n := s.Nodes[at]; {
	case n.State != "draining":
		return "", api.Errorf(api.CodeConflict, "node %s was undrained before the drain finished", name)
	case n.Copies > 0:
		return fmt.Sprintf("node %s still holds %s, and serves %d of them", name, api.AndTrash(units.Count(n.Copies-n.CopiesTrash, "volume"), n.CopiesTrash), n.Owns-n.OwnsTrash), nil
	case n.DrainPending != "":
		return fmt.Sprintf("node %s is not drained: %s", name, n.DrainPending), nil
	}
	return "", nil
}

// warnFewer names volumes that have more copies than there are nodes to take them.
func warnFewer(ctx context.Context, c *cli.Env, node *api.Client) {
	s, err := node.Cluster(ctx)
	volumes, failed := node.Volumes(ctx)
	if err != nil || failed != nil {
		return // what was asked for is done
	}
	takers := 0
	for _, n := range s.Nodes {
		if n.State == "up" {
			takers++
		}
	}
	var fewer []string
	for _, v := range volumes {
		if len(v.Replicas) > takers && v.Trash == nil {
			fewer = append(fewer, v.Name)
		}
	}
	switch {
	case len(fewer) == 0:
	case takers == 0:
		c.Warn("no node can accept volumes now: the last replicas stay in place for %s", units.Names("volume", fewer))
	default:
		c.Warn("only %s can hold volumes now, which limits the replica count of %s", units.Count(int64(takers), "node"), units.Names("volume", fewer))
	}
}
