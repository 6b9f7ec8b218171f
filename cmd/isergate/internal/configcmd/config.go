// Package configcmd has the commands for settings and API access: config, token and audit.
package configcmd

import (
	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
)

func ConfigCommand(c *cli.Env) *cobra.Command {
	return cli.Group("config", "Manage the configuration",
		configShowCommand(c), configSetCommand(c), configUnsetCommand(c), configCheckCommand(c),
		configExportCommand(c), configImportCommand(c), configBrowserCertificateCommand(c),
		configReplaceSecretsCommand(c))
}
