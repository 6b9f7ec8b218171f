// Package nodecmd has the commands that run or examine a node on this machine: serve, doctor, demo,
// dev-cluster, bench, decode and version.
package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/heaplimit"
	"github.com/isergate/isergate/cmd/isergate/internal/owner"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/fair"
)

func ServeCommand(c *cli.Env) *cobra.Command {
	var (
		file, dataDir, bucket, logFormat, logLevel string
		portals                                    []string
		clusterListen, zone, dashboard, name       string
		clusterPeers                               []string
		demo, open, noSendInvalidate               bool
	)
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run the gateway",
		Long: `Run the gateway until SIGINT or SIGTERM. SIGHUP reloads the configuration.

Without a configuration it keeps its data and an embedded bucket in ./isergate-data and
listens on 127.0.0.1:3260. Flags override the configuration file. The first signal stops it
cleanly: all acknowledged writes are in the journal or the bucket. The second one stops it at once.

Start an installed service with "systemctl start isergate" instead. If root runs the gateway in another
user's data directory, the files that it creates belong to that user.

A portal serves iSCSI over TCP and iSER over iWARP at the same port; the initiator chooses (with the
kernel's: iscsiadm -I iser). transport=tcp or transport=iser restricts a portal to one of them.
It also serves iSER on RoCE and InfiniBand adapters that have its address. provider=verbs requires
an adapter, and provider=iwarp uses none.`,
		Args: cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringVar(&file, "config", "", "configuration file, YAML")
	flags.StringVar(&dataDir, "data-dir", "", "directory of journal, maps, catalogue and API socket (default ./"+config.DefaultDataDir+")")
	flags.StringVar(&bucket, "bucket", "", "bucket for new volumes: s3://bucket/prefix?endpoint=…&region=…, file:///directory or mem: (default file://DATA-DIR/bucket)")
	flags.StringArrayVar(&portals, "portal", nil, "listen address for iSCSI over TCP and iSER: "+config.FullPortalSyntax+", may be repeated (default 127.0.0.1:3260)")
	flags.BoolVar(&demo, "demo", false, "serve a 1 GiB LUN, open to this machine, and print commands to paste")
	flags.BoolVar(&open, "open", false, "let every initiator use every target; without it an initiator needs an ACL entry")
	flags.BoolVar(&noSendInvalidate, "no-send-invalidate", false, "never answer iSER commands with Send with Invalidate; a workaround for faulty adapters")
	flags.StringVar(&clusterListen, "cluster-listen", "", "listen address for cluster traffic, ADDR:PORT; see \"isergate cluster --help\"")
	flags.StringSliceVar(&clusterPeers, "cluster-peers", nil, "where to find the other nodes after all have changed address: HOST:PORT, separated by commas")
	witness := flags.Bool("cluster-witness", false, "vote and journal for a cluster, but serve no hosts")
	flags.StringVar(&name, "name", "", "name of this node (default: the host name)")
	flags.StringVar(&zone, "zone", "", "failure domain of this cluster node, such as a rack or room")
	flags.StringVar(&dashboard, "dashboard", "", "listen address for the web dashboard, ADDR:PORT; needs TLS beyond loopback (default: off; a free port with --demo)")
	flags.StringVar(&logFormat, "log-format", "", "text or json (default text)")
	flags.StringVar(&logLevel, "log-level", "", "debug, info, warn or error (default info)")
	cmd.RunE = c.Does(func(ctx context.Context, _ []string) error {
		f := config.Flags{
			DataDir: cli.IfGiven(flags, "data-dir", dataDir), Bucket: cli.IfGiven(flags, "bucket", bucket), Portals: portals,
			LogFormat: cli.IfGiven(flags, "log-format", logFormat), LogLevel: cli.IfGiven(flags, "log-level", logLevel),
			ClusterListen: cli.IfGiven(flags, "cluster-listen", clusterListen), Zone: cli.IfGiven(flags, "zone", zone), ClusterWitness: cli.IfGiven(flags, "cluster-witness", *witness),
			Dashboard: cli.IfGiven(flags, "dashboard", dashboard), Name: cli.IfGiven(flags, "name", name),
			Demo: cli.IfGiven(flags, "demo", demo), Open: cli.IfGiven(flags, "open", open),
			NoSendInvalidate: cli.IfGiven(flags, "no-send-invalidate", noSendInvalidate),
		}
		if cli.SameFile(file, cli.PackagedConfig) && os.Getenv("INVOCATION_ID") == "" { // started by hand, not by systemd
			c.DefaultToServiceFiles()
		}
		load := func() (config.Config, error) { return cli.LoadConfig(file, f) }
		settings, err := load()
		if err != nil {
			return api.Errorf(api.CodeInvalid, "%w", err)
		}
		for _, address := range clusterPeers {
			if host, port, err := net.SplitHostPort(address); err != nil || host == "" || port == "" {
				return api.Errorf(api.CodeInvalid, "--cluster-peers: invalid address %q: use HOST:PORT, separated by commas", address)
			}
		}
		if file == "" && dataDir == "" {
			c.WarnOfService()
		}
		defer c.CreateAsOwner(&settings, file)()
		return serveNode(ctx, c, settings, clusterPeers, load)
	})
	return cmd
}

// serveNode runs a node until ctx ends, and reloads its configuration on SIGHUP.
func serveNode(ctx context.Context, c *cli.Env, settings config.Config, clusterPeers []string, load func() (config.Config, error)) error {
	hangups := make(chan os.Signal, 1) // one that arrives during a start is handled after it
	signal.Notify(hangups, syscall.SIGHUP)
	level := new(slog.LevelVar)
	if err := level.UnmarshalText([]byte(settings.Log.Level)); err != nil {
		return err
	}
	log, queue := c.QueueOutput(settings.Log.Format, level)
	defer c.FlushOutput()
	configured := func(now config.Config) {
		_ = level.UnmarshalText([]byte(now.Log.Level)) // it is valid

		if os.Getenv("GOMEMLIMIT") == "" { // the collector works harder before the process outgrows its configuration
			heaplimit.Set(int64(now.Heap()))
		}
	}
	go fair.SpareProcessors(ctx)
	for {
		node, err := gateway.Start(ctx, gateway.Options{Config: settings, Version: c.Release, Logger: log, LogOutput: queue, ClusterPeers: clusterPeers, Configured: configured})
		if errors.Is(err, context.Canceled) && ctx.Err() != nil {
			return nil // stopped while it was starting
		}
		if err != nil {
			return cli.ExplainStart(err, &settings)
		}
		go cli.LogLackingRights(log, settings)
		if settings.Demo {
			if err := node.PrintDemo(c.Stdout, self(), clientFlags(settings.API.Socket)); err != nil {
				log.Warn("the demo's commands could not be printed", "err", err)
			}
			announceDashboard(ctx, c, "unix:"+settings.API.Socket)
		}
		for running := true; running; {
			select {
			case <-hangups:
				settings, _ = node.Reload(ctx, load) // the node reports an error as an event
			case <-ctx.Done():
				return node.Stop(context.Background())
			case <-node.Again(): // it has become a member of a cluster
				running = false
			}
		}
		if err := node.Stop(context.Background()); err != nil {
			return err
		}
	}
}

// self is how a person calls this program.
func self() string {
	if strings.Contains(os.Args[0], "/go-build") {
		return "go run ./cmd/isergate"
	}
	return owner.Quote(os.Args[0])
}

// clientFlags are what a command in the same directory needs to reach the socket.
func clientFlags(socket string) string {
	if usual, err := filepath.Abs(strings.TrimPrefix(cli.DefaultAPI, "unix:")); err == nil && usual == socket {
		return ""
	}
	return fmt.Sprintf("--api unix:%s", socket)
}

// announceDashboard prints a login link for a trial node that has just started.
func announceDashboard(ctx context.Context, c *cli.Env, socket string) {
	var link api.DashboardLink
	node, err := api.NewClient(socket, api.ClientOptions{})
	if err == nil {
		defer node.Close()
		link, err = node.NewDashboardLink(ctx)
	}
	if err != nil {
		c.Warn("cannot create a login link for the dashboard: %w", err)
		return
	}
	fmt.Fprintf(c.Stdout, "\nDashboard: %s\nThe link works once; the \"dashboard\" command prints another.\n", link.URL)
}
