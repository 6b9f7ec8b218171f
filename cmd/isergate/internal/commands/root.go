// Package commands assembles the groups into one command line, and runs it. What applies to all commands
// belongs here: help, examples, completion, aliases, superseded commands and exit codes.
package commands

import (
	"cmp"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/bucketcmd"
	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/clustercmd"
	"github.com/isergate/isergate/cmd/isergate/internal/configcmd"
	"github.com/isergate/isergate/cmd/isergate/internal/hostcmd"
	"github.com/isergate/isergate/cmd/isergate/internal/initcmd"
	"github.com/isergate/isergate/cmd/isergate/internal/nodecmd"
	"github.com/isergate/isergate/cmd/isergate/internal/recoverycmd"
	"github.com/isergate/isergate/cmd/isergate/internal/snapshotcmd"
	"github.com/isergate/isergate/cmd/isergate/internal/statuscmd"
	"github.com/isergate/isergate/cmd/isergate/internal/volumecmd"
)

// rootCommand is the whole command line.
func rootCommand(c *cli.Env) *cobra.Command {
	root := &cobra.Command{
		Use:              "isergate",
		Short:            "A storage gateway: iSCSI and iSER LUNs from a crash-safe write-back cache backed by an S3 bucket",
		Version:          c.Release,
		SilenceErrors:    true,
		SilenceUsage:     true,
		PersistentPreRun: c.NoteCommand,
	}
	root.SetVersionTemplate("isergate {{.Version}}\n")
	address := cmp.Or(os.Getenv("ISERGATE_API"), cli.DefaultAPI)
	flags := root.PersistentFlags()
	flags.StringVar(&c.API, "api", address, "address of the gateway's API: unix:PATH or https://HOST:PORT (environment: ISERGATE_API)")
	c.APIGiven = func() bool { return flags.Changed("api") || os.Getenv("ISERGATE_API") != "" }
	flags.StringVar(&c.TokenFile, "token-file", "", "file with the API's token, for https (environment: ISERGATE_TOKEN)")
	flags.StringVar(&c.CAFile, "api-ca", "", "file with certificates to trust, for https (environment: ISERGATE_API_CA)")
	flags.StringVarP(&c.Output, "output", "o", "table", "table or json; with json, errors and warnings on standard error are JSON too")
	root.AddCommand(volumecmd.VolumeCommand(c), snapshotcmd.SnapshotCommand(c), initcmd.InitCommand(c))
	root.AddCommand(bucketcmd.BucketCommand(c), bucketcmd.KeyCommand(c), bucketcmd.CostCommand(c), bucketcmd.DrainCommand(c))
	root.AddCommand(hostcmd.HostCommand(c), hostcmd.TargetCommand(c), hostcmd.LUNCommand(c), hostcmd.ACLCommand(c), hostcmd.SessionCommand(c))
	root.AddCommand(statuscmd.StatusCommand(c), statuscmd.ProblemCommand(c), statuscmd.EventsCommand(c), statuscmd.JobCommand(c),
		statuscmd.OperationsCommand(c), statuscmd.DashboardCommand(c), statuscmd.WebhookCommand(c), statuscmd.SupportBundleCommand(c))
	root.AddCommand(clustercmd.ClusterCommand(c), clustercmd.UpgradeCommand(c))
	root.AddCommand(configcmd.ConfigCommand(c), configcmd.TokenCommand(c), configcmd.AuditCommand(c))
	root.AddCommand(recoverycmd.MirrorCommand(c), recoverycmd.StandbyCommand(c), recoverycmd.RecoveryCommand(c))
	root.AddCommand(nodecmd.ServeCommand(c), nodecmd.DoctorCommand(c), nodecmd.DemoCommand(c), nodecmd.DevClusterCommand(c),
		nodecmd.BenchCommand(c), nodecmd.DecodeCommand(c), nodecmd.VersionCommand(c))
	root.Long = "isergate serves disks to hosts over iSCSI and iSER, and keeps their data in an S3 bucket.\n\n" + dailyHelp(root) + `
"isergate serve" runs the gateway; the other commands talk to a running one: the one that
--api names, else one that runs in ./isergate-data, else the installed service, else a demo.`
	completions(c, root)
	root.SetOut(c.Stdout) // the completion commands keep the output that they find
	root.InitDefaultCompletionCmd()
	for _, cmd := range root.Commands() {
		if cmd.Name() == "completion" {
			cmd.Args, cmd.RunE = nil, cli.OnlyGroup
		}
	}
	applyConventions(c, root)
	hideSuperseded(root)
	addExamples(root)
	return root
}

// Tree returns the whole command line, for programs that describe or drive it without Run.
func Tree(version string, stdout, stderr io.Writer) *cobra.Command {
	return rootCommand(&cli.Env{Stdout: stdout, Stderr: stderr, Release: version})
}
