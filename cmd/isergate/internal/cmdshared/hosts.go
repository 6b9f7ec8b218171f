package cmdshared

import (
	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
)

// LUNFlag is --lun, which has no default.
func LUNFlag(cmd *cobra.Command) func() *int {
	number := cmd.Flags().Int("lun", 0, "logical unit number (default: the lowest that is free)")
	return func() *int { return cli.IfGiven(cmd.Flags(), "lun", *number) }
}
