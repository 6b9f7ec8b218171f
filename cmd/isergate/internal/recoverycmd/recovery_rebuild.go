package recoverycmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/api"
)

func recoveryRebuildCommand(c *cli.Env) *cobra.Command {
	r := api.PromoteSite{Rebuild: new(api.RebuildSite)}
	cmd := &cobra.Command{
		Use: "rebuild", Short: "Bring back a lost site from its bucket", Args: cobra.NoArgs,
		Long: `Bring back the volumes, hosts, targets, schedules, mirrors and tokens of a lost site from its bucket.
Set this node up with "isergate init --bucket URL --key-file FILE" first. If the site was a cluster, this
node becomes the first of a new one; add the others afterwards.

This takes the volumes away from the former site, and loses the writes that it had not uploaded. It is
refused while that site goes on uploading. It serves all that it can, names the rest, and can be repeated.
A rebuild from a copy of the bucket leaves the site's mirrors out. For a test, use "isergate recovery drill".`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			rebuild := func() (api.Promoted, error) {
				defer c.Progress(func() string { return "rebuild: checking that the site has stopped, and taking its volumes over" })()
				return node.PromoteSite(ctx, r)
			}
			p, err := rebuild()
			if api.ReasonOf(err) == api.ReasonNotMember {
				if err := node.InitCluster(ctx); err != nil {
					return fmt.Errorf("the site was a cluster, but this node cannot create one: %w; or add --standalone", err)
				} else if _, err := cmdshared.AwaitJoined(ctx, c, node); err != nil {
					return err
				}
				c.Note(`this node is the first of a new cluster: after the rebuild, add the others with "isergate init --join"`)
				p, err = rebuild()
			}
			if err != nil && strings.Contains(err.Error(), `unknown field "rebuild"`) {
				return errors.New("nothing was rebuilt: this needs a gateway of release 0.5.0 or later")
			}
			return printPromotion(c, p, err)
		}),
	}
	cmd.Flags().StringVar(&r.Rebuild.From, "from", "", "`URL` of the site's bucket or of a mirror (default: this node's bucket)")
	cmd.Flags().StringVar(&r.Rebuild.Site, "site", "", "the site's `ID`, if the bucket holds several")
	cmd.Flags().BoolVar(&r.Rebuild.Standalone, "standalone", false, "stay a single node although the site was a cluster")
	cmd.Flags().BoolVar(&r.Force, "force", false, "rebuild although the site is running, or from a mirror or an outdated bucket")
	return cmd
}
