package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/procedure"
)

func clusterMaintainCommand(c *cli.Env) *cobra.Command {
	var length, wait time.Duration
	var ignored ignoredHosts
	cmd := &cobra.Command{
		Use: "maintain NODE", Short: "Hand over a node's volumes for planned downtime, keeping its replicas", Args: cobra.ExactArgs(1),
		Long: `Hand over a node's volumes for planned downtime, keeping its replicas. The command succeeds once the
cluster and the hosts can do without the node.

It first waits until each host that is logged in to the node has a working path through another server.
If one has none, the command names it and fails, and the maintenance does not begin. An ignored host
loses its disks while the node is down, unless it logs in elsewhere, as at a redirecting portal.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			name := args[0]
			waiting, cancel := context.WithTimeout(ctx, wait)
			defer cancel()
			if wait > 0 {
				if err := awaitOtherPaths(waiting, c, node, name, ignored); err != nil {
					return err
				}
			}
			if err := node.StartMaintenance(ctx, name, api.StartMaintenance{DurationSeconds: length.Seconds()}); err != nil {
				return err
			}
			if wait == 0 {
				warnOfDependentHosts(ctx, c, node, name)
				return c.Done("Node %s is entering maintenance: see \"isergate cluster list\".", name)
			}
			if err := awaitMaintenance(waiting, c, node, name, ignored); err != nil {
				return err
			}
			if ignored.all || len(ignored.names) > 0 {
				warnOfDependentHosts(ctx, c, node, name)
			}
			return c.Done("Node %[1]s can be stopped. When it is back, run there: %[2]s && isergate cluster resume %[1]s", name, procedure.Wait)
		}),
	}
	cmd.Flags().Var(cli.NewDuration(&length, time.Hour), "for", "length of the maintenance")
	cmd.Flags().Var(cli.NewDuration(&wait, time.Minute), "wait", "wait up to this long until the node can be stopped")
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
		return "that would cut off " + view.HostNames(rest)
	}
	return ""
}

// pathsTimeout bounds one request for the paths, which asks every node.
const pathsTimeout = 10 * time.Second

// awaitOtherPaths precedes a maintenance, so that a refusal changes nothing. It leaves other errors,
// such as an unknown node or a lost quorum, to the request that follows.
func awaitOtherPaths(ctx context.Context, c *cli.Env, node *api.Client, name string, ignored ignoredHosts) error {
	var last api.ClusterNode
	text, _ := cmdshared.Poll(ctx, c, "cluster maintain", func() (string, error) {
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
			c.Note("--ignore-host %s has no effect: no host of that name depends on node %s", view.Printable(host), name)
		}
	}
	state := "the maintenance has not begun"
	if last.MaintenanceUntil != nil {
		state = fmt.Sprintf(`it stays in maintenance until "isergate cluster resume %s"`, name)
	}
	return api.Errorf(api.CodeTimeout, "do not stop node %s: %s; %s; %s; to accept the outage, add --ignore-host HOST",
		name, ignored.pending(last), state, connectAdvice)
}

func awaitMaintenance(ctx context.Context, c *cli.Env, node *api.Client, name string, ignored ignoredHosts) error {
	text, err := cmdshared.Poll(ctx, c, "cluster maintain", func() (string, error) {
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

// nodeIndex finds a node that is named as for the API, or returns -1.
func nodeIndex(s api.Cluster, name string) int {
	return slices.IndexFunc(s.Nodes, func(n api.ClusterNode) bool {
		return n.Address == name || strings.EqualFold(n.Name, name) || strings.HasPrefix(n.ID, strings.ToLower(name))
	})
}

// dependentHosts returns the hosts that stopping a node would cut off, or nil if that is unknown.
func dependentHosts(ctx context.Context, node *api.Client, name string) []string {
	s, _ := node.Cluster(ctx) // the caller only warns
	if at := nodeIndex(s, name); at >= 0 {
		return s.Nodes[at].CutsOff
	}
	return nil
}

// warnOfDependentHosts names the hosts that stopping a node would cut off.
func warnOfDependentHosts(ctx context.Context, c *cli.Env, node *api.Client, name string) {
	if hosts := dependentHosts(ctx, node, name); hosts != nil {
		c.Warn("stopping node %s would cut off %s: %s", name, view.HostNames(hosts), connectAdvice)
	}
}

const connectAdvice = `to add paths, run "isergate host connect HOST | ssh root@HOST sh", or log the host in to another server`
