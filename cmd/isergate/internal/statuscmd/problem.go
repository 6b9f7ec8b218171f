package statuscmd

import (
	"context"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/gateway/units"
)

func ProblemCommand(c *cli.Env) *cobra.Command {
	var all, details bool
	show := &cobra.Command{
		Use: "list", Short: "List the problems of the gateway or its cluster, most severe first", Args: cobra.NoArgs,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			h, err := doctor.Health(ctx, node)
			if err != nil {
				return err
			}
			h.Problems = slices.DeleteFunc(h.Problems, func(p api.Problem) bool { return p.Dismissed && !all })
			return c.Print(h, func(w io.Writer) {
				view.PrintProblems(w, h.Problems, details)
				printSilences(w, h.Silences...)
			})
		}),
	}
	show.Flags().BoolVar(&all, "all", false, "include dismissed notices")
	show.Flags().BoolVar(&details, "details", false, "add the underlying errors and every affected volume")
	acknowledge := &cobra.Command{
		Use: "acknowledge ID [VOLUME...]", Aliases: []string{"ack"}, Args: cobra.MinimumNArgs(1),
		Short: "Close guard_lifted or host_cut_off, or writes_lost or purge_suspended for all volumes or the named ones",
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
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
				return c.Done("Acknowledged. %s", seen.Summary)
			}
			if seen.Code == api.ProblemHostCutOff {
				return c.Done("Acknowledged the absence of %s.", view.Printable(units.Names("host", seen.Hosts)))
			}
			if args[0] == string(api.ProblemPurgeSuspended) {
				return c.Done("Resumed the purge of %s.", seen.DescribeVolumes())
			}
			return c.Done("Acknowledged the lost writes of %s.", seen.DescribeVolumes())
		}),
	}
	act := func(use, short, done string, do func(*api.Client, context.Context, string) error) *cobra.Command {
		return &cobra.Command{Use: use, Short: short, Args: cobra.ExactArgs(1), RunE: c.Acts(do, done)}
	}
	return cli.Group("problem", "List problems, acknowledge lost writes and dismiss notices", show, acknowledge, silenceCommand(c),
		act("unsilence ID|CODE|all", "End a silence early", "The silence of %s has ended.", (*api.Client).EndSilence),
		act("dismiss ID", "Hide a notice about a set-up that you have chosen", "Notice %s is dismissed.", (*api.Client).DismissProblem),
		act("restore ID", "Show a dismissed notice again", "Notice %s is shown again.", (*api.Client).RestoreProblem))
}
