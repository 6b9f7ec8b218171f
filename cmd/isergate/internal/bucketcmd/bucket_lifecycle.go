package bucketcmd

import (
	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/internal/bucketsetup"
	"github.com/isergate/isergate/internal/storeterms"
)

func bucketLifecycleCommand(c *cli.Env) *cobra.Command {
	var days int
	none := func(*storeterms.Terms) string { return "" }
	cmd := printsSetup(c, none, func(places []bucketsetup.Place, layout bucketsetup.Layout) (any, error) {
		return bucketsetup.NewLifecycle(places, layout, days)
	})
	cmd.Use, cmd.Short = "lifecycle URL...", "Print the lifecycle rule for a versioned bucket"
	cmd.Long = `Print the lifecycle configuration that removes old versions and their delete markers, as JSON. The command
sends no request. Storing a configuration replaces all rules of a bucket, so name the URL of each site in it.`
	cmd.Flags().IntVar(&days, "days", bucketsetup.VersionDays, "keep old versions for so many `DAYS`, which is how far back a restore reaches")
	return cmd
}
