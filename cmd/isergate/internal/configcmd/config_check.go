package configcmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
)

func configCheckCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "check FILE", Short: "Validate a configuration file", Args: cobra.ExactArgs(1),
		Long: `Validate a configuration file and the API certificate and token that it names. Every error is
reported, and the exit status is then 2. To check the disks and the bucket, use "isergate doctor".`,
		RunE: c.Does(func(_ context.Context, args []string) error {
			if args[0] == "" {
				return api.Errorf(api.CodeInvalid, "the file name is empty")
			}
			settings, err := cli.LoadConfig(args[0], config.Flags{})
			if err == nil {
				err = gateway.CheckConfig(settings)
			}
			if err != nil {
				return api.Errorf(api.CodeInvalid, "%w", err)
			}
			for _, text := range append(settings.Warnings(), gateway.CertificateWarnings(settings)...) {
				c.Warn("%s", text)
			}
			if text := settings.MemoryAdvice(); text != "" {
				c.Warn("%s", text)
			}
			return c.Print(map[string]bool{"valid": true}, func(w io.Writer) { fmt.Fprintf(w, "%s is valid.\n", args[0]) })
		}),
	}
}
