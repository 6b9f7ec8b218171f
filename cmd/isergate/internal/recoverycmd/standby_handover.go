package recoverycmd

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func standbyHandoverCommand(c *cli.Env) *cobra.Command {
	var r api.HandOverSite
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "handover", Short: "Begin a planned switch-over: upload everything and become the standby", Args: cobra.NoArgs,
		Long: `Take this site's targets offline, upload all writes, give up all volumes, and become a standby.
Then run "isergate standby promote" at the other site. No acknowledged write is lost.

The command can be repeated after a failure. "isergate standby promote" at this site cancels it.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			if r.TimeoutSeconds = timeout.Seconds(); timeout <= 0 {
				return api.Errorf(api.CodeInvalid, "--timeout %s: use a time above zero", timeout)
			}
			stop := c.Progress(func() string { return "handover: uploading" })
			s, err := node.HandOverSite(ctx, r)
			if stop(); err != nil {
				return err
			}
			for _, text := range s.Warnings {
				c.Warn("%s", text)
			}
			return c.Print(s, func(w io.Writer) {
				fmt.Fprintf(w, "Handed over %s and %s. This site is a standby.\n", api.AndTrash(units.Count(s.TotalVolumes-s.TrashedVolumes, "volume"), s.TrashedVolumes), units.Count(s.Targets, "target"))
				fmt.Fprintln(w, `Run "isergate standby promote" at the other site.`)
			})
		}),
	}
	cmd.Flags().StringVar(&r.To, "to", "", "`NAME` of the mirror that the standby follows, if it follows one")
	cmd.Flags().BoolVar(&r.Force, "force", false, "end the sessions of initiators that are still logged in")
	cmd.Flags().Var(cli.NewDuration(&timeout, 10*time.Minute), "timeout", "give up after this long, with exit code 1")
	return cmd
}
