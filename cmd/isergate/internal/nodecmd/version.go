package nodecmd

import (
	"context"
	"fmt"
	"io"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/iser/verbs"
)

func VersionCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version", Args: cobra.NoArgs,
		RunE: c.Does(func(context.Context, []string) error {
			v := struct {
				Version string `json:"version"`
				Go      string `json:"go"`
				Verbs   bool   `json:"verbs,omitempty"`
			}{c.Release, runtime.Version(), verbs.Built}
			build := v.Go
			if v.Verbs {
				build += ", verbs"
			}
			return c.Print(v, func(w io.Writer) { fmt.Fprintf(w, "isergate %s (%s)\n", v.Version, build) })
		}),
	}
}
