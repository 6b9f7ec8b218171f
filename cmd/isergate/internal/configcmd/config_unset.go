package configcmd

import (
	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func configUnsetCommand(c *cli.Env) *cobra.Command {
	return changesSettings(c, &cobra.Command{
		Use: "unset KEY...", Short: "Return settings to the nodes' files or the defaults", Args: cobra.MinimumNArgs(1),
		Long: `Remove settings of the site, so that each node uses its own file or the default again. The nodes check
the result as for "isergate config set". The key s3_key returns them to their own S3 credentials, if those work.`,
		Example: "  isergate config unset destage.rate",
	}, func(r *api.ChangeSettings, args []string) error {
		r.Unset = args
		return nil
	})
}
