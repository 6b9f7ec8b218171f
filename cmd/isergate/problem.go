package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/gateway/units"
)

func (c *cli) problem() *cobra.Command {
	var all, details bool
	show := &cobra.Command{
		Use: "list", Short: "List the problems of the gateway or its cluster, most severe first", Args: cobra.NoArgs,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			h, err := doctor.Health(ctx, node)
			if err != nil {
				return err
			}
			h.Problems = slices.DeleteFunc(h.Problems, func(p api.Problem) bool { return p.Dismissed && !all })
			return c.print(h, func(w io.Writer) {
				printProblems(w, h.Problems, details)
				printSilences(w, h.Silences...)
			})
		}),
	}
	show.Flags().BoolVar(&all, "all", false, "include dismissed notices")
	show.Flags().BoolVar(&details, "details", false, "add the underlying errors and every affected volume")
	acknowledge := &cobra.Command{
		Use: "acknowledge ID [VOLUME...]", Aliases: []string{"ack"}, Args: cobra.MinimumNArgs(1),
		Short: "Close guard_lifted, or writes_lost or purge_suspended for all volumes or the named ones",
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			seen := api.Problem{Volumes: args[1:]}
			if len(args) == 1 {
				h, err := node.Health(ctx)
				if err != nil {
					return err
				}
				if i := slices.IndexFunc(h.Problems, func(p api.Problem) bool { return p.ID == args[0] }); i >= 0 {
					seen = h.Problems[i]
				}
			}
			request, lifted := api.AcknowledgeProblem{Volumes: args[1:]}, args[0] == string(api.ProblemGuardLifted)
			if lifted { // only what is printed below
				request.Before = &seen.LastLoss
			}
			if err := node.AcknowledgeProblem(ctx, args[0], request); err != nil {
				return err
			}
			if lifted {
				return c.done("Acknowledged. %s", seen.Summary)
			}
			if args[0] == string(api.ProblemPurgeSuspended) {
				return c.done("Resumed the purge of %s.", seen.DescribeVolumes())
			}
			return c.done("Acknowledged the lost writes of %s.", seen.DescribeVolumes())
		}),
	}
	act := func(use, short, done string, do func(*api.Client, context.Context, string) error) *cobra.Command {
		return &cobra.Command{Use: use, Short: short, Args: cobra.ExactArgs(1), RunE: c.acts(do, done)}
	}
	return group("problem", "List problems, acknowledge lost writes and dismiss notices", show, acknowledge, c.silence(),
		act("unsilence ID|CODE|all", "End a silence early", "The silence of %s has ended.", (*api.Client).EndSilence),
		act("dismiss ID", "Hide a notice about a set-up that you have chosen", "Notice %s is dismissed.", (*api.Client).DismissProblem),
		act("restore ID", "Show a dismissed notice again", "Notice %s is shown again.", (*api.Client).RestoreProblem))
}

func printProblems(w io.Writer, problems []api.Problem, details bool) {
	if len(problems) == 0 {
		fmt.Fprintln(w, "No problems.")
	}
	for i, p := range problems {
		if i > 0 {
			fmt.Fprintln(w)
		}
		severity := strings.ToUpper(string(p.Severity))
		if p.Dismissed {
			severity = "DISMISSED"
		}
		fmt.Fprintf(w, "%s %s, since %s\n  %s\n  Next: %s\n", severity, p.ID, when(&p.Since), printable(p.Summary), printable(p.Advice()))
		if live := p.LiveVolumes(); details && len(live) > 0 {
			fmt.Fprintf(w, "  Volumes: %s\n", api.AndTrash(list(live), len(p.Trashed)))
		} else if details && len(p.Trashed) > 0 {
			fmt.Fprintf(w, "  In the trash: %s\n", shortList(p.Trashed))
		}
		if details && p.Detail != "" {
			fmt.Fprintf(w, "  Detail: %s\n", printable(p.Detail))
		}
	}
}

// printable escapes the characters of foreign text that a terminal or a table would act on.
func printable(text string) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return text
	}
	return strconv.Quote(text)
}

func (c *cli) refusedLogins() *cobra.Command {
	causes := map[string]string{api.RefusedNoACL: "no ACL entry", api.RefusedAuthentication: "CHAP failed", api.RefusedNoTarget: "no such target"}
	return &cobra.Command{
		Use: "refused [IQN]", Short: "List the recently refused logins of all nodes, optionally for one target", Args: cobra.MaximumNArgs(1),
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			all, err := node.RefusedLogins(ctx)
			if err != nil {
				return err
			}
			refused := slices.DeleteFunc(itemsOf(c, all), func(r api.RefusedLogin) bool { return len(args) > 0 && !strings.EqualFold(r.Target, args[0]) })
			return c.print(refused, func(w io.Writer) {
				row(w, "LAST", "NODE", "TARGET", "INITIATOR", "FROM", "ATTEMPTS", "CAUSE")
				for _, r := range refused {
					row(w, when(&r.Last), c.nameOf(r.Node), dash(printable(r.Target)), printable(r.Initiator), r.Address, r.Count, causes[r.Reason])
				}
			})
		}),
	}
}

// lossMark follows the state of a volume in a list until its loss is acknowledged.
func lossMark(v api.Volume) string {
	if v.LostWrites == nil {
		return ""
	}
	return ", WRITES LOST"
}

// printSurvival adds to a volume's description what it survives, and any unacknowledged loss.
func printSurvival(w io.Writer, v api.Volume) {
	if v.Survives.Text != "" { // an older release does not say
		row(w, "Survives now", v.Survives.Text)
	}
	if lost := v.LostWrites; lost != nil {
		row(w, "Writes may be lost", when(&lost.Last)+": "+lost.Reason)
		row(w, "", "after checking the data, run: isergate problem acknowledge writes_lost "+v.Name)
	}
}

// warnOfUnmetPolicy reports the new volumes that did not meet their policy in time, in one line.
func (c *cli) warnOfUnmetPolicy(volumes ...api.Volume) {
	var names []string
	var reason string
	for _, v := range volumes {
		if !v.ContractMet && v.Reason != "" {
			names, reason = append(names, v.Name), v.Reason
		}
	}
	if len(names) > 0 {
		c.warn("the policy of %s is not met yet, so on-unmet applies to writes: %s: see \"isergate status\"", list(names), reason)
	}
}

// warnOfFewCopies corrects what a new volume's policy seems to promise. It counts nodes, because the
// volume's last replica joins a few seconds later.
func (c *cli) warnOfFewCopies(ctx context.Context, node *api.Client, v api.Volume) {
	if v.Policy.Flush != "quorum" || len(v.Replicas) >= 3 {
		return
	}
	cluster, err := node.Cluster(ctx)
	if err != nil {
		return // the volume exists, and "status" reports too few copies
	}
	if n := usableNodes(cluster); n < 3 {
		c.warn("the policy quorum needs 3 nodes to survive a node failure, and only %s can hold volume %s: add nodes", units.Count(n, "node"), v.Name)
	}
}

// usableNodes counts the nodes that take replicas, or will once they have joined.
func usableNodes(cluster api.Cluster) (n int) {
	for _, x := range cluster.Nodes {
		if x.State != api.NodeDraining {
			n++
		}
	}
	return max(n, 1) // a standalone node
}
