package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func (c *cli) cluster() *cobra.Command {
	// settled waits until the node is a member that works, after it was told to become one.
	settled := func(ctx context.Context, node *api.Client) (api.Cluster, error) {
		for end := time.Now().Add(time.Minute); ; {
			s, err := node.Cluster(ctx)
			if err == nil && s.Member {
				for _, n := range s.Nodes {
					if n.Self && n.Alive && served(ctx, node) {
						return s, nil
					}
				}
			}
			if time.Now().After(end) {
				return s, api.Errorf(api.CodeTimeout, "the node is a member but is not active yet: see \"isergate cluster list\" and the gateway's log")
			}
			select {
			case <-ctx.Done():
				return s, ctx.Err()
			case <-time.After(50 * time.Millisecond):
			}
		}
	}
	enter := func(done string, how func(ctx context.Context, node *api.Client, args []string) error) func(*cobra.Command, []string) error {
		return c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			if err := how(ctx, node, args); err != nil {
				return err
			}
			s, err := settled(ctx, node)
			if err != nil {
				return err
			}
			c.warnOtherBucket(ctx, node)
			var note string
			if len(s.Nodes) == 1 {
				volumes, _ := node.Volumes(ctx) // the cluster exists, with or without the note
				note = belowQuorumNote(volumes)
			}
			return c.print(s, func(w io.Writer) {
				fmt.Fprintln(w, done)
				fmt.Fprint(w, note)
				printCluster(w, s)
			})
		})
	}
	begin := &cobra.Command{
		Use: "init", Short: "Create a cluster with this gateway as its first node, keeping its volumes", Args: cobra.NoArgs,
		RunE: enter("Cluster created. For each additional node, run: isergate cluster token", func(ctx context.Context, node *api.Client, _ []string) error { return node.InitCluster(ctx) }),
	}
	join := &cobra.Command{
		Use: "join TOKEN|-", Short: "Join the cluster that issued the token (- reads the token from standard input)", Args: cobra.ExactArgs(1),
		RunE: enter("This node has joined.", func(ctx context.Context, node *api.Client, args []string) error {
			token := args[0]
			if token == "-" {
				text, err := io.ReadAll(io.LimitReader(os.Stdin, 1<<20))
				if err != nil {
					return err
				}
				token = string(text)
			}
			return node.JoinCluster(ctx, api.JoinCluster{Token: cleanToken([]byte(token))})
		}),
	}
	var valid time.Duration
	var reusable bool
	token := &cobra.Command{
		Use: "token", Short: "Print a join token", Args: cobra.NoArgs,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			t, err := node.NewToken(ctx, api.NewToken{ValidSeconds: valid.Seconds(), Reusable: reusable})
			if err != nil {
				return err
			}
			return c.print(t, func(w io.Writer) { fmt.Fprintln(w, t.Token) })
		}),
	}
	token.Flags().Var(newDuration(&valid, time.Hour), "valid", "lifetime of the token")
	token.Flags().BoolVar(&reusable, "reusable", false, "allow any number of nodes to join with the token")
	list := &cobra.Command{
		Use: "list", Short: "List the nodes", Args: cobra.NoArgs,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			s, err := node.Cluster(ctx)
			if err != nil {
				return err
			}
			return c.print(s, func(w io.Writer) { printCluster(w, s) })
		}),
	}
	change := func(use, short, state, done string) *cobra.Command {
		return &cobra.Command{Use: use, Short: short, Args: cobra.ExactArgs(1), RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			if err := node.ChangeNode(ctx, args[0], api.ChangeNode{State: state}); err != nil {
				return err
			}
			return c.done(done, args[0])
		})}
	}
	var wait time.Duration
	drain := &cobra.Command{
		Use: "drain NODE", Short: "Move all volumes off a node", Args: cobra.ExactArgs(1),
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			if err := node.ChangeNode(ctx, args[0], api.ChangeNode{State: "draining"}); err != nil {
				return err
			}
			c.warnFewer(ctx, node)
			if wait == 0 {
				return c.done("Node %s is draining: see \"isergate cluster list\".", args[0])
			}
			if err := c.awaitDrained(ctx, node, args[0], wait); err != nil {
				return err
			}
			return c.done("Node %[1]s is drained. To remove it permanently: isergate cluster remove %[1]s", args[0])
		}),
	}
	drain.Flags().Var(newDuration(&wait, 0), "wait", "wait up to this long for the drain to finish, showing progress")
	transfer := &cobra.Command{
		Use: "transfer NODE", Short: "Transfer cluster leadership to a node", Args: cobra.ExactArgs(1),
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			if err := node.TransferLeadership(ctx, args[0]); err != nil {
				return err
			}
			return c.done("Node %s is the leader.", args[0])
		}),
	}
	g := group("cluster", "Manage a cluster that replicates volumes across nodes", c.clusterStatus(), c.clusterEvents(), c.clusterSessions(),
		begin, token, join, list,
		drain,
		change("undrain NODE", "Allow a drained node to hold volumes again", "up", "Node %s accepts volumes again."),
		change("remove NODE", "Remove a node permanently", "gone", "Node %s is removed."),
		transfer, c.clusterRotateAuthority(), c.clusterRecover(), c.clusterLeave())
	g.Long = `Manage a cluster that replicates volumes across nodes.

Start each gateway with --cluster-listen ADDR:PORT and the same --bucket. On the first, run "isergate cluster init", then
"isergate cluster token" for each additional node. On that node, run "isergate cluster join TOKEN".`
	return g
}

func (c *cli) clusterRotateAuthority() *cobra.Command {
	return &cobra.Command{
		Use: "rotate-authority", Short: "Replace the cluster's certificate authority and all node certificates", Args: cobra.NoArgs,
		Long: `Replace the cluster's certificate authority and all node certificates, without interrupting service.

The old authority is dropped once every node has a new certificate, so a node that is down delays
completion until it returns or is removed. Join tokens issued earlier stop working.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			if err := node.RotateAuthority(ctx); err != nil {
				return err
			}
			return c.done("Rotation started; \"isergate cluster list\" shows it until it is complete.")
		}),
	}
}

// warnOtherBucket says that what is made at a node goes elsewhere than what the cluster has, which is hardly meant.
func (c *cli) warnOtherBucket(ctx context.Context, node *api.Client) {
	s, err := node.Status(ctx)
	volumes, failed := node.Volumes(ctx)
	if err != nil || failed != nil || len(volumes) == 0 || slices.ContainsFunc(volumes, func(v api.Volume) bool { return v.Bucket == s.Bucket.URL }) {
		return
	}
	c.warn("volumes created on this node will use %s, but the cluster's volumes use %s: start all nodes with the same --bucket", s.Bucket.URL, volumes[0].Bucket)
}

// awaitDrained waits until a node, as findNode of package gateway knows it, holds no volume.
func (c *cli) awaitDrained(ctx context.Context, node *api.Client, name string, wait time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	var left atomic.Pointer[string]
	defer c.progress(func() string {
		if text := left.Load(); text != nil {
			return "cluster drain: " + *text
		}
		return ""
	})()
	for {
		s, err := node.Cluster(ctx)
		at := slices.IndexFunc(s.Nodes, func(n api.ClusterNode) bool {
			return n.Address == name || strings.HasPrefix(n.ID, strings.ToLower(name))
		})
		if err == nil && (at < 0 || s.Nodes[at].Copies == 0) {
			return nil
		}
		if err == nil {
			text := fmt.Sprintf("node %s still holds %s, and serves %d of them", name, units.Count(int64(s.Nodes[at].Copies), "volume"), s.Nodes[at].Owns)
			left.Store(&text)
		}
		select {
		case <-ctx.Done():
			text := "the node's volumes are unknown"
			if last := left.Load(); last != nil {
				text = *last
			}
			return api.Errorf(api.CodeTimeout, "%s: the drain continues; see \"isergate cluster list\"", text)
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// warnFewer names volumes that have more copies than there are nodes to take them.
func (c *cli) warnFewer(ctx context.Context, node *api.Client) {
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
		if len(v.Replicas) > takers {
			fewer = append(fewer, v.Name)
		}
	}
	switch {
	case len(fewer) == 0:
	case takers == 0:
		c.warn("no node can accept volumes now: the last replicas stay in place for %s", list(fewer))
	default:
		c.warn("only %s can hold volumes now, which limits the replica count of %s", units.Count(int64(takers), "node"), list(fewer))
	}
}

// served reports whether a node knows the cluster's volumes, and all of them are served.
func served(ctx context.Context, node *api.Client) bool {
	volumes, err := node.Volumes(ctx)
	return err == nil && !slices.ContainsFunc(volumes, func(v api.Volume) bool {
		return v.State == "standby" || v.State == "opening"
	})
}

// belowQuorumNote is the advice for volumes that enter a new cluster with a single node's policy.
func belowQuorumNote(volumes []api.Volume) string {
	var names []string
	for _, v := range volumes {
		if v.Policy.Ack == "memory" || v.Policy.Ack == "local" {
			names = append(names, v.Name)
		}
	}
	if names == nil {
		return ""
	}
	return "These volumes acknowledge writes below quorum, so a failover can lose writes: " + strings.Join(names, ", ") +
		"\nWhen the other nodes have joined, run for each: isergate volume set VOLUME --ack quorum --flush quorum\n"
}

func printCluster(w io.Writer, s api.Cluster) {
	if !s.Member {
		fmt.Fprintln(w, "This node is not in a cluster.")
		return
	}
	row(w, "NODE", "ADDRESS", "ZONE", "STATE", "ROLE", "SERVES", "HOLDS", "PORTALS")
	for _, n := range s.Nodes {
		state, role := n.State, "-"
		switch {
		case s.Health == "cut off" && !n.Self:
			state = "unknown"
		case !n.Alive:
			state = "away"
		}
		switch {
		case n.Leader:
			role = "leader"
		case n.Voter:
			role = "voter"
		}
		id := n.ID[:8]
		if n.Self {
			id += " *"
		}
		row(w, id, n.Address, dash(n.Zone), state, role, n.Owns, n.Copies, list(n.Portals))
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
