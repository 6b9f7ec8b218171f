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
	"github.com/isergate/isergate/objectstore/backoff"
)

func (c *cli) cluster() *cobra.Command {
	enter := func(done string, how func(ctx context.Context, node *api.Client, args []string) error) func(*cobra.Command, []string) error {
		return c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			if err := how(ctx, node, args); err != nil {
				return err
			}
			s, err := c.awaitJoined(ctx, node)
			if err != nil {
				return err
			}
			c.warnOtherBucket(ctx, node)
			c.warnAfterJoin(ctx, node, s)
			var note string
			if len(s.Nodes) == 1 {
				volumes, _ := node.Volumes(ctx) // the cluster exists, with or without the note
				note = belowQuorumNote(volumes)
			} else if voters(s) < 3 {
				note = "The cluster does not tolerate the failure of a node until three nodes are up.\n"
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
		RunE: enter("Cluster created. For each additional node, run: isergate cluster token --keys", func(ctx context.Context, node *api.Client, _ []string) error { return node.InitCluster(ctx) }),
	}
	c.unlessMember(begin)
	var replace string
	join := &cobra.Command{
		Use: "join TOKEN|-", Short: `Rejoin with a node that is already configured; a new one uses "init --join"`, Args: cobra.ExactArgs(1),
		Long: `Join the cluster that issued the token, with a node that already has the site's bucket and keys, as after
"isergate cluster leave". "-" reads the token from standard input. For a new machine, use "isergate init --join".`,
		RunE: enter("This node has joined.", func(ctx context.Context, node *api.Client, args []string) error {
			token := args[0]
			if token == "-" {
				text, err := io.ReadAll(io.LimitReader(os.Stdin, 1<<20))
				if err != nil {
					return err
				}
				token = string(text)
			}
			return node.JoinCluster(ctx, api.JoinCluster{Token: cleanToken([]byte(token)), Replace: replace})
		}),
	}
	join.Flags().StringVar(&replace, "replace", "", "drain and remove this dead `NODE`; the usual way is \"isergate init --join --replace\"")
	var valid time.Duration
	var reusable, keys bool
	token := &cobra.Command{
		Use: "token", Short: "Print a join token", Args: cobra.NoArgs,
		Long: `Print a token that admits a node to this cluster.

With --keys, "isergate init --join" also fetches the site's settings, master keys and S3 keys with it.
Such a token works once, within 10 minutes, and only a node's own socket issues it.`,
	}
	token.RunE = c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
		r := api.NewToken{ValidSeconds: valid.Seconds(), Reusable: reusable, Keys: keys}
		if keys && !token.Flags().Changed("valid") {
			r.ValidSeconds = 0
		}
		t, err := node.NewToken(ctx, r)
		if err != nil {
			return err
		}
		return c.print(t, func(w io.Writer) { fmt.Fprintln(w, t.Token) })
	})
	token.Flags().BoolVar(&keys, "keys", false, "for \"isergate init --join\": also hand out the site's settings and keys")
	token.Flags().Var(newDuration(&valid, time.Hour), "valid", "lifetime of the token")
	token.Flags().BoolVar(&reusable, "reusable", false, "allow any number of nodes to join with the token")
	list := &cobra.Command{
		Use: "list", Short: "List the members with their IDs, zones, roles and portals", Args: cobra.NoArgs,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			s, err := node.Cluster(ctx)
			if err != nil {
				return err
			}
			c.explainsQuorum = s.Error != ""
			return c.print(s, func(w io.Writer) { printCluster(w, s) })
		}),
	}
	change := func(use, short, state, done string) *cobra.Command {
		return &cobra.Command{Use: use, Short: short, Args: cobra.ExactArgs(1), RunE: c.acts(func(node *api.Client, ctx context.Context, name string) error {
			var cutOff []string
			if state == "gone" {
				cutOff = dependentHosts(ctx, node, name)
			}
			err := node.ChangeNode(ctx, name, api.ChangeNode{State: state})
			if err == nil && cutOff != nil {
				c.warn("the removal cuts off %s: %s", hostNames(cutOff), connectAdvice)
			}
			return err
		}, done)}
	}
	var wait time.Duration
	drain := &cobra.Command{
		Use: "drain NODE", Short: "Move all volumes off a node", Args: cobra.ExactArgs(1),
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			if err := node.ChangeNode(ctx, args[0], api.ChangeNode{State: "draining"}); err != nil {
				return err
			}
			c.warnFewer(ctx, node)
			c.warnOfDependentHosts(ctx, node, args[0])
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
		RunE: c.acts((*api.Client).TransferLeadership, "Node %s is the leader."),
	}
	g := group("cluster", "Manage a cluster that replicates volumes across nodes", c.clusterStatus(), c.clusterEvents(), c.clusterSessions(),
		begin, token, join, list,
		c.clusterMaintain(), c.clusterResume(), drain,
		change("undrain NODE", "Allow a drained node to hold volumes again", "up", "Node %s accepts volumes again."),
		change("remove NODE", "Remove a node permanently", "gone", "Node %s is removed.\n"+
			`"isergate audit" no longer shows its entries: copy audit.log* from its data directory. Then wipe its disks, which hold data and keys.`),
		transfer, c.clusterRotateAuthority(), c.clusterRecover(), c.clusterLeave())
	g.Long = `Manage a cluster that replicates volumes across nodes.

On the first node, run "isergate cluster init". On each additional machine, pass the output of "isergate cluster token --keys"
to "isergate init --join -". A gateway that is already configured, with the same bucket and keys, joins with "isergate cluster join".`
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

// warnAfterJoin names a dead member at this node's address, and the settings in which the nodes differ.
func (c *cli) warnAfterJoin(ctx context.Context, node *api.Client, s api.Cluster) {
	self := slices.IndexFunc(s.Nodes, func(n api.ClusterNode) bool { return n.Self })
	for _, n := range s.Nodes {
		if self >= 0 && !n.Self && n.Address == s.Nodes[self].Address {
			c.warn("node %[1]s has the same address, and keeps its replicas: run \"isergate cluster drain %[1]s --wait 1h\" and \"isergate cluster remove %[1]s\"", shortID(n.ID))
		}
	}
	health, _ := node.Health(ctx) // the node has joined, with or without the warning
	for _, p := range health.Problems {
		if p.Code == api.ProblemSettingsDiffer {
			c.warn("%s %s", p.Summary, p.Advice())
		}
	}
}

// joinStall is how long init and join wait without seeing progress.
const joinStall = time.Minute

// poll calls pending until it returns "" or an error, and shows its text as progress. If ctx ends
// first, it returns the last text with the error.
func (c *cli) poll(ctx context.Context, command string, pending func() (string, error)) (string, error) {
	var last atomic.Pointer[string]
	last.Store(new("the gateway does not answer"))
	defer c.progress(func() string { return command + ": " + *last.Load() })()
	for {
		text, err := pending()
		if text == "" || err != nil {
			return text, err
		}
		if ctx.Err() == nil {
			last.Store(&text)
		}
		if backoff.Sleep(ctx, 50*time.Millisecond) != nil {
			return *last.Load(), ctx.Err()
		}
	}
}

// awaitJoined waits until a new member serves, and has its share of the votes and replicas.
func (c *cli) awaitJoined(ctx context.Context, node *api.Client) (s api.Cluster, err error) {
	seen, progressed := map[string]bool{}, time.Now()
	_, err = c.poll(ctx, "waiting", func() (text string, err error) {
		s, err = node.Cluster(ctx)
		switch {
		case err != nil || !s.Member:
			text = "the gateway is restarting"
		case s.Error != "" && s.Health != "cut off":
			text = s.Error
		case s.JoinPending != "":
			text = s.JoinPending
		case !slices.ContainsFunc(s.Nodes, func(n api.ClusterNode) bool { return n.Self && n.Alive }):
			text = "this node holds no lease"
		case !served(ctx, node):
			text = "not all volumes are served"
		default:
			return "", nil
		}
		if !seen[text] {
			seen[text], progressed = true, time.Now()
		}
		if time.Since(progressed) > joinStall {
			return text, api.Errorf(api.CodeTimeout, "the node is a member but is not active yet: %s; see \"isergate cluster list\" and the gateway's log", text)
		}
		return text, nil
	})
	return s, err
}

// awaitDrained waits until a node, named as for the API, can be switched off.
func (c *cli) awaitDrained(ctx context.Context, node *api.Client, name string, wait time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	text, err := c.poll(ctx, "cluster drain", func() (string, error) {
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

// nodeIndex finds a node that is named as for the API, or returns -1.
func nodeIndex(s api.Cluster, name string) int {
	return slices.IndexFunc(s.Nodes, func(n api.ClusterNode) bool {
		return n.Address == name || strings.EqualFold(n.Name, name) || strings.HasPrefix(n.ID, strings.ToLower(name))
	})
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

func voters(s api.Cluster) (n int) {
	for _, x := range s.Nodes {
		if x.Voter {
			n++
		}
	}
	return n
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
		if len(v.Replicas) > takers && v.Trash == nil {
			fewer = append(fewer, v.Name)
		}
	}
	switch {
	case len(fewer) == 0:
	case takers == 0:
		c.warn("no node can accept volumes now: the last replicas stay in place for %s", units.Names("volume", fewer))
	default:
		c.warn("only %s can hold volumes now, which limits the replica count of %s", units.Count(int64(takers), "node"), units.Names("volume", fewer))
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
	row(w, "NODE", "ID", "ADDRESS", "ZONE", "STATE", "ROLE", "SERVES", "HOLDS", "PORTALS")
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
		row(w, nodeName(n), shortID(n.ID), n.Address, dash(n.Zone), condition(n), role, serves(n), n.Copies, list(n.Portals))
	}
	if s.Survives != nil {
		fmt.Fprintln(w, s.Survives.Text)
	}
	for _, n := range s.Nodes {
		if n.MaintenanceUntil != nil {
			fmt.Fprintf(w, "Node %s is in planned maintenance until %s.\n", n.Name, when(n.MaintenanceUntil))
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
