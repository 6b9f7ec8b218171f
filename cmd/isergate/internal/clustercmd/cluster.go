// Package clustercmd has the commands for a cluster's members: cluster and upgrade.
package clustercmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func ClusterCommand(c *cli.Env) *cobra.Command {
	g := cli.Group("cluster", "Manage a cluster that replicates volumes across nodes", clusterStatusCommand(c), clusterEventsCommand(c), clusterSessionsCommand(c),
		clusterInitCommand(c), clusterTokenCommand(c), clusterJoinCommand(c), clusterListCommand(c),
		clusterMaintainCommand(c), clusterResumeCommand(c), clusterDrainCommand(c),
		changesNode(c, "undrain NODE", "Allow a drained node to hold volumes again", "up", "Node %s accepts volumes again."),
		changesNode(c, "remove NODE", "Remove a node permanently", "gone", "Node %s is removed.\n"+
			`"isergate audit" no longer shows its entries: copy audit.log* from its data directory. Then wipe its disks, which hold data and keys.`),
		clusterTransferCommand(c), clusterRotateAuthorityCommand(c), clusterRecoverCommand(c), clusterLeaveCommand(c))
	g.Long = `Manage a cluster that replicates volumes across nodes.

On the first node, run "isergate cluster init". On each additional machine, pass the output of "isergate cluster token --keys"
to "isergate init --join -". A gateway that is already configured, with the same bucket and keys, joins with "isergate cluster join".`
	return g
}

// enters makes the function of a command with which this node becomes a member.
func enters(c *cli.Env, done string, how func(ctx context.Context, node *api.Client, args []string) error) func(*cobra.Command, []string) error {
	return c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		if err := how(ctx, node, args); err != nil {
			return err
		}
		s, err := cmdshared.AwaitJoined(ctx, c, node)
		if err != nil {
			return err
		}
		warnOtherBucket(ctx, c, node)
		warnAfterJoin(ctx, c, node, s)
		var note string
		if len(s.Nodes) == 1 {
			volumes, _ := node.Volumes(ctx) // the cluster exists, with or without the note
			note = belowQuorumNote(volumes)
		} else if voters(s) < 3 {
			note = "The cluster does not tolerate the failure of a node until three nodes are up.\n"
		}
		return c.Print(s, func(w io.Writer) {
			fmt.Fprintln(w, done)
			fmt.Fprint(w, note)
			printCluster(w, s)
		})
	})
}

// changesNode makes a command that gives a node a state.
func changesNode(c *cli.Env, use, short, state, done string) *cobra.Command {
	return &cobra.Command{Use: use, Short: short, Args: cobra.ExactArgs(1), RunE: c.Acts(func(node *api.Client, ctx context.Context, name string) error {
		var cutOff []string
		if state == "gone" {
			cutOff = dependentHosts(ctx, node, name)
		}
		err := node.ChangeNode(ctx, name, api.ChangeNode{State: state})
		if err == nil && cutOff != nil {
			c.Warn("the removal cuts off %s: %s", view.HostNames(cutOff), connectAdvice)
		}
		return err
	}, done)}
}

// warnOtherBucket says that what is made at a node goes elsewhere than what the cluster has, which is hardly meant.
func warnOtherBucket(ctx context.Context, c *cli.Env, node *api.Client) {
	s, err := node.Status(ctx)
	volumes, failed := node.Volumes(ctx)
	if err != nil || failed != nil || len(volumes) == 0 || slices.ContainsFunc(volumes, func(v api.Volume) bool { return v.Bucket == s.Bucket.URL }) {
		return
	}
	c.Warn("volumes created on this node will use %s, but the cluster's volumes use %s: start all nodes with the same --bucket", s.Bucket.URL, volumes[0].Bucket)
}

// warnAfterJoin names a dead member at this node's address, and the settings in which the nodes differ.
func warnAfterJoin(ctx context.Context, c *cli.Env, node *api.Client, s api.Cluster) {
	self := slices.IndexFunc(s.Nodes, func(n api.ClusterNode) bool { return n.Self })
	for _, n := range s.Nodes {
		if self >= 0 && !n.Self && n.Address == s.Nodes[self].Address {
			c.Warn("node %[1]s has the same address, and keeps its replicas: run \"isergate cluster drain %[1]s --wait 1h\" and \"isergate cluster remove %[1]s\"", view.ShortID(n.ID))
		}
	}
	health, _ := node.Health(ctx) // the node has joined, with or without the warning
	for _, p := range health.Problems {
		if p.Code == api.ProblemSettingsDiffer {
			c.Warn("%s %s", p.Summary, p.Advice())
		}
	}
}

func voters(s api.Cluster) (n int) {
	for _, x := range s.Nodes {
		if x.Voter {
			n++
		}
	}
	return n
}

// belowQuorumNote is the advice for volumes that enter a new cluster with a single node's policy.
func belowQuorumNote(volumes []api.Volume) string {
	var names []string
	for _, v := range volumes {
		if weak := v.Policy.Ack == "memory" || v.Policy.Ack == "local"; weak && v.Trash == nil {
			names = append(names, v.Name)
		}
	}
	if names == nil {
		return ""
	}
	return "A failover can lose writes on " + units.Names("volume", names) + ", whose policy is below quorum." +
		"\nWhen the other nodes have joined, run for each: isergate volume set VOLUME --ack quorum --flush quorum\n"
}

func printCluster(w io.Writer, s api.Cluster) {
	if !s.Member {
		fmt.Fprintln(w, "This node is not in a cluster.")
		return
	}
	view.Row(w, "NODE", "ID", "ADDRESS", "ZONE", "STATE", "ROLE", "SERVES", "HOLDS", "PORTALS")
	for _, n := range s.Nodes {
		role := "-"
		switch {
		case n.Leader:
			role = "leader"
		case n.Voter:
			role = "voter"
		}
		if n.Witness {
			role = strings.TrimSuffix("witness,"+role, ",-")
		}
		view.Row(w, view.NodeName(n), view.ShortID(n.ID), n.Address, view.Dash(n.Zone), view.Condition(n), role, view.Serves(n), n.Copies, view.List(n.Portals))
	}
	if s.Survives != nil {
		fmt.Fprintln(w, s.Survives.Text)
	}
	for _, n := range s.Nodes {
		if n.MaintenanceUntil != nil {
			fmt.Fprintf(w, "Node %s is in planned maintenance until %s.\n", n.Name, view.When(n.MaintenanceUntil))
		}
		if n.Alive && n.MaintenancePending != "" {
			fmt.Fprintf(w, "Do not stop it yet: %s.\n", n.MaintenancePending)
		}
	}
	if s.Error != "" {
		fmt.Fprintf(w, "Cluster membership: %s: %s\n", s.Health, s.Error)
	}
	if s.PeersUnreachable != "" {
		fmt.Fprintln(w, "Unreachable peers:", s.PeersUnreachable)
	}
	if s.RotatingAuthority {
		fmt.Fprintln(w, "Certificate authority rotation in progress; it completes when every node is online or removed.")
	}
}
