package nodecmd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/devcluster"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/backoff"
)

func DevClusterCommand(c *cli.Env) *cobra.Command {
	var nodes, port int
	var dir, bucket string
	cmd := &cobra.Command{
		Use: "dev-cluster", Short: "Run a trial cluster on this machine", Args: cobra.NoArgs,
		Long: `Run a trial cluster on this machine, with one process per node. Ctrl-C stops all nodes. Kill a node to watch a
failover; it is restarted after a delay. Portals are open to every local process. Data stays in the directory
and is reused by the next run.`,
	}
	cmd.Flags().IntVar(&nodes, "nodes", 3, "number of nodes, 1 to 9")
	cmd.Flags().StringVar(&dir, "dir", "isergate-cluster", "directory for the nodes' data")
	cmd.Flags().StringVar(&bucket, "bucket", "", "bucket for the volumes (default: a directory in --dir)")
	cmd.Flags().IntVar(&port, "port", 3260, "first port: portals use PORT, PORT+1, …, and cluster traffic uses PORT+100, PORT+101, …")
	cmd.RunE = c.Does(func(ctx context.Context, _ []string) error {
		if nodes < 1 || nodes > 9 {
			return api.Errorf(api.CodeInvalid, "--nodes %d: use 1 to 9", nodes)
		}
		if highest := 65536 - devcluster.ClusterPorts - nodes; port < 1 || port > highest {
			return api.Errorf(api.CodeInvalid, "--port %d: use 1 to %d", port, highest)
		}
		root, err := filepath.Abs(dir)
		if err != nil {
			return err
		}
		if bucket == "" {
			bucket = "file://" + filepath.Join(root, "bucket")
		}
		err = runDevCluster(ctx, c, devcluster.Options{Dir: root, Nodes: nodes, Port: port, Stop: syscall.SIGTERM, Warn: c.Warn, Note: c.Note}, bucket)
		if ctx.Err() != nil {
			return nil
		}
		return err
	})
	return cmd
}

// Of what a dev-cluster serves.
const (
	devTarget = "iqn.2026-11.io.isergate:dev"
	devVolume = "dev"
	devBytes  = 1 << 30
)

// devConfig is the initial configuration of all nodes. The default cache would take 8 GiB each.
const devConfig = `# Shared by the nodes of "isergate dev-cluster". Edits are kept.
memory: 512MiB
cache:
  journal: 256MiB
  read_cache: 64MiB
`

func runDevCluster(ctx context.Context, c *cli.Env, opt devcluster.Options, bucket string) error {
	// Nodes that all change their addresses at once cannot find each other.
	portFile, port := filepath.Join(opt.Dir, "port"), fmt.Sprint(opt.Port)
	if before, _ := os.ReadFile(portFile); opt.Nodes > 1 && len(before) > 0 && string(before) != port {
		return api.Errorf(api.CodeConflict, "the cluster in %s uses --port %s: give that port, or use another --dir", opt.Dir, before)
	}
	configFile := filepath.Join(opt.Dir, "dev-cluster.yaml")
	if !cli.Exists(configFile) {
		if err := os.MkdirAll(opt.Dir, 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(configFile, []byte(devConfig), 0o600); err != nil {
			return err
		}
	}
	opt.Flags = []string{"--config", configFile, "--bucket", bucket, "--open"}
	cluster, err := devcluster.Start(ctx, opt)
	if err != nil {
		return err
	}
	defer cluster.Stop()
	if err := serveDevVolume(ctx, cluster.Nodes); err != nil {
		return err
	}
	if err := os.WriteFile(portFile, []byte(port), 0o600); err != nil {
		return err
	}
	announceDashboard(ctx, c, cluster.Nodes[0].Socket())
	explainDevCluster(c, cluster.Nodes, opt.Dir)
	<-ctx.Done()
	return nil
}

// servedWithin limits the wait for the volumes, because an unreachable bucket is no reason to stop.
const servedWithin = 30 * time.Second

// serveDevVolume creates a volume unless there is one, and waits until all are served.
func serveDevVolume(ctx context.Context, nodes []*devcluster.Node) error {
	volumes, err := nodes[0].API.Volumes(ctx)
	if err == nil && len(volumes) == 0 {
		_, err = nodes[0].API.CreateVolume(ctx, api.CreateVolume{Name: devVolume, SizeBytes: devBytes, Target: devTarget})
	}
	waits := func(n *devcluster.Node) bool { return !cmdshared.Served(ctx, n.API) }
	for end := time.Now().Add(servedWithin); err == nil && time.Now().Before(end) && slices.ContainsFunc(nodes, waits); {
		err = backoff.Sleep(ctx, 50*time.Millisecond)
	}
	return err
}

func explainDevCluster(c *cli.Env, nodes []*devcluster.Node, dir string) {
	w := c.Stdout
	fmt.Fprintf(w, "\nA cluster of %d serves volume %s as LUN 0 of %s.\n\n", len(nodes), devVolume, devTarget)
	for i, n := range nodes {
		fmt.Fprintf(w, "  node %d, %.8s   portal %s   cluster %s   --api %s   PID %d\n", i+1, n.ID, n.Portal, n.Address, n.Socket(), n.Process().Pid)
	}
	fmt.Fprintf(w, `
Commands to paste, from another terminal:

  export ISERGATE_API=%[1]s
  %[2]s cluster list
  %[2]s volume show %[3]s

Ctrl-C stops all nodes; the data stays in %[4]s.
`, nodes[0].Socket(), self(), devVolume, dir)
}
