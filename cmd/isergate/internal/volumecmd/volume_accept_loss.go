package volumecmd

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func volumeAcceptLossCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "accept-loss NAME", Short: "Accept the loss of a volume's damaged objects", Args: cobra.ExactArgs(1),
		Long: `Stop reporting the objects now known to be missing or corrupt. No data is changed: reads of lost
blocks fail until they are overwritten, and until then a restore may need --allow-loss. Run
"isergate volume verify" first to find all damage.`,
		RunE: cli.ShowsNamed(c, (*api.Client).AcceptLoss, func(w io.Writer, lost []api.DamagedObject) {
			printDamaged(w, lost)
			fmt.Fprintf(w, "Accepted the loss of %s.\n", units.Count(int64(len(lost)), "object"))
		}),
	}
}
