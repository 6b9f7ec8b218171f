package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/objectstore/backoff"
)

// Of what a dev-cluster serves.
const (
	devTarget = "iqn.2026-11.io.isergate:dev"
	devVolume = "dev"
	devBytes  = 1 << 30
)

// devClusterPorts is the distance from a node's portal to its cluster port.
const devClusterPorts = 100

// devConfig is the initial configuration of all nodes. The default cache would take 8 GiB each.
const devConfig = `# Shared by the nodes of "isergate dev-cluster". Edits are kept.
memory: 512MiB
cache:
  journal: 256MiB
  read_cache: 64MiB
`

func (c *cli) devCluster() *cobra.Command {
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
	cmd.RunE = c.does(func(ctx context.Context, _ []string) error {
		if nodes < 1 || nodes > 9 {
			return api.Errorf(api.CodeInvalid, "--nodes %d: use 1 to 9", nodes)
		}
		if highest := 65536 - devClusterPorts - nodes; port < 1 || port > highest {
			return api.Errorf(api.CodeInvalid, "--port %d: use 1 to %d", port, highest)
		}
		root, err := filepath.Abs(dir)
		if err != nil {
			return err
		}
		if bucket == "" {
			bucket = "file://" + filepath.Join(root, "bucket")
		}
		d := &devNodes{c: c, dir: root, bucket: bucket, port: port, n: nodes}
		err = d.run(ctx)
		if ctx.Err() != nil {
			return nil
		}
		return err
	})
	return cmd
}

// devNodes are the processes of a dev-cluster.
type devNodes struct {
	c       *cli
	dir     string
	bucket  string
	port, n int
	ids     []string // by which the cluster calls the nodes
	running sync.WaitGroup
	pids    [9]atomic.Int64 // of each node's latest process

	explained atomic.Bool // the cluster serves: from then on a node may be lost
}

func (d *devNodes) dataDir(i int) string { return filepath.Join(d.dir, fmt.Sprintf("node%d", i+1)) }
func (d *devNodes) configFile() string   { return filepath.Join(d.dir, "dev-cluster.yaml") }
func (d *devNodes) socket(i int) string {
	return "unix:" + filepath.Join(d.dataDir(i), config.SocketName)
}
func (d *devNodes) portal(i int) string { return fmt.Sprintf("127.0.0.1:%d", d.port+i) }
func (d *devNodes) clusterAt(i int) string {
	return fmt.Sprintf("127.0.0.1:%d", d.port+devClusterPorts+i)
}

// startAgain is after what time a node that was killed comes back: there is something to see meanwhile.
const startAgain = 30 * time.Second

// servedWithin is how long the volumes of a cluster that was started again are waited for. A bucket that does not answer keeps them from being served, and is no reason to end.
const servedWithin = 30 * time.Second

// run starts the nodes, makes a cluster of them, and waits for ctx.
func (d *devNodes) run(ctx context.Context) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	// Nodes that all change their addresses at once cannot find each other.
	portFile, port := filepath.Join(d.dir, "port"), fmt.Sprint(d.port)
	if before, _ := os.ReadFile(portFile); d.n > 1 && len(before) > 0 && string(before) != port {
		return api.Errorf(api.CodeConflict, "the cluster in %s uses --port %s: give that port, or use another --dir", d.dir, before)
	}
	if !exists(d.configFile()) {
		if err := os.MkdirAll(d.dir, 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(d.configFile(), []byte(devConfig), 0o600); err != nil {
			return err
		}
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer d.running.Wait()
	defer stop(nil)
	for i := range d.n {
		if err := os.MkdirAll(d.dataDir(i), 0o700); err != nil {
			return err
		}
		d.running.Go(func() {
			for {
				err := d.serve(ctx, program, i)
				if ctx.Err() != nil {
					return
				}
				err = fmt.Errorf("node %d exited: %w: see %s.log", i+1, err, d.dataDir(i))
				if !d.explained.Load() {
					stop(err)
					return
				}
				d.c.warn("%w. Restarting it in %s", err, startAgain)
				_ = backoff.Sleep(ctx, startAgain) // the loop checks ctx
			}
		})
	}
	if err := d.assemble(ctx); err != nil {
		if cause := context.Cause(ctx); cause != nil {
			return cause
		}
		return err
	}
	if err := os.WriteFile(portFile, []byte(port), 0o600); err != nil {
		return err
	}
	d.c.announceDashboard(ctx, d.socket(0))
	d.explain()
	<-ctx.Done()
	return context.Cause(ctx)
}

// serve runs one node until it ends, which it does in order when ctx does.
func (d *devNodes) serve(ctx context.Context, program string, i int) error {
	log, err := os.OpenFile(d.dataDir(i)+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	runtime.LockOSThread() // Pdeathsig is about the thread
	defer runtime.UnlockOSThread()
	cmd := exec.CommandContext(ctx, program, "serve", "--config", d.configFile(), "--data-dir", d.dataDir(i), "--bucket", d.bucket, "--portal", d.portal(i), "--cluster-listen", d.clusterAt(i), "--name", fmt.Sprint("node", i+1), "--open", "--dashboard", "127.0.0.1:0")
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM} // Ctrl-C reaches this process alone, which stops them in order
	if err := cmd.Start(); err != nil {
		return err
	}
	if d.pids[i].Swap(int64(cmd.Process.Pid)) != 0 {
		d.c.note("node %d restarted with PID %d", i+1, cmd.Process.Pid)
	}
	if err = cmd.Wait(); err == nil {
		return nil
	}
	text, _ := os.ReadFile(log.Name())
	text = bytes.TrimSpace(text)
	if said, ok := bytes.CutPrefix(text[bytes.LastIndexByte(text, '\n')+1:], []byte("isergate: ")); ok {
		return errors.New(string(said))
	}
	return err
}

// assemble makes the nodes a cluster that serves a volume, as far as they are none yet.
func (d *devNodes) assemble(ctx context.Context) error {
	clients := make([]*api.Client, d.n)
	var first *api.Client // a member
	for i := range clients {
		var err error
		if clients[i], err = api.NewClient(d.socket(i), api.ClientOptions{}); err != nil {
			return err
		}
		defer clients[i].Close()
		s, err := d.started(ctx, i, clients[i], first)
		if err != nil {
			return err
		}
		if s.Member && first == nil {
			first = clients[i]
		}
	}
	if first == nil {
		first = clients[0]
		if err := first.InitCluster(ctx); err != nil {
			return err
		}
		if _, err := d.alive(ctx, first); err != nil {
			return err
		}
	}
	for i, node := range clients {
		s, err := node.Cluster(ctx)
		if err == nil && !s.Member {
			var t api.Token
			if t, err = first.NewToken(ctx, api.NewToken{}); err == nil {
				err = node.JoinCluster(ctx, api.JoinCluster{Token: t.Token})
			}
		}
		if err != nil {
			return fmt.Errorf("node %d: %w", i+1, err)
		}
		self, err := d.alive(ctx, node)
		if err != nil {
			return err
		}
		d.ids = append(d.ids, self[:8])
	}
	volumes, err := first.Volumes(ctx)
	if err == nil && len(volumes) == 0 {
		_, err = first.CreateVolume(ctx, api.CreateVolume{Name: devVolume, SizeBytes: devBytes, Target: devTarget})
	}
	if err != nil {
		return err
	}
	for end := time.Now().Add(servedWithin); time.Now().Before(end) && slices.ContainsFunc(clients, func(node *api.Client) bool { return !served(ctx, node) }); {
		if backoff.Sleep(ctx, 50*time.Millisecond) != nil {
			return ctx.Err()
		}
	}
	return nil
}

// started waits until a node serves. First is a member of the cluster to which it is to belong, if there is one already.
func (d *devNodes) started(ctx context.Context, i int, node, first *api.Client) (api.Cluster, error) {
	for deadline := time.Now().Add(time.Minute); ; {
		_, err := d.c.awaitServing(ctx, node, time.Second)
		s, failed := node.Cluster(ctx)
		stranger := false
		if at := slices.IndexFunc(s.Nodes, func(n api.ClusterNode) bool { return n.Self }); at >= 0 && first != nil {
			others, err := first.Cluster(ctx)
			stranger = err == nil && !slices.ContainsFunc(others.Nodes, func(n api.ClusterNode) bool { return n.ID == s.Nodes[at].ID })
		}
		switch {
		case stranger || s.Health == "removed":
			return s, fmt.Errorf("node %d is not a member of this cluster: delete %s so that it rejoins, or use another --dir", i+1, d.dataDir(i))
		case s.Health == "refused":
			return s, fmt.Errorf("node %d, in %s: %s", i+1, d.dataDir(i), s.Error)
		case err == nil && failed == nil:
			return s, nil
		case ctx.Err() != nil:
			return s, ctx.Err()
		case time.Now().After(deadline):
			return s, fmt.Errorf("node %d is not ready: %w: see %s.log", i+1, errors.Join(err, failed), d.dataDir(i))
		}
	}
}

// alive waits until a node takes part and serves, and returns its identity.
func (d *devNodes) alive(ctx context.Context, node *api.Client) (string, error) {
	for {
		s, err := node.Cluster(ctx)
		at := slices.IndexFunc(s.Nodes, func(n api.ClusterNode) bool { return n.Self && n.Alive })
		if err == nil && at >= 0 {
			if own, err := node.Status(ctx); err == nil && own.State == api.Serving { // a member is starting until it has brought along what it served alone
				return s.Nodes[at].ID, nil
			}
		}
		if backoff.Sleep(ctx, 50*time.Millisecond) != nil {
			return "", ctx.Err()
		}
	}
}

func (d *devNodes) explain() {
	d.explained.Store(true)
	w := d.c.stdout
	fmt.Fprintf(w, "\nA cluster of %d serves volume %s as LUN 0 of %s.\n\n", d.n, devVolume, devTarget)
	for i := range d.n {
		fmt.Fprintf(w, "  node %d, %s   portal %s   cluster %s   --api %s   PID %d\n", i+1, d.ids[i], d.portal(i), d.clusterAt(i), d.socket(i), d.pids[i].Load())
	}
	fmt.Fprintf(w, `
Commands to paste, from another terminal:

  export ISERGATE_API=%[1]s
  %[2]s cluster list
  %[2]s volume show %[3]s

Ctrl-C stops all nodes; the data stays in %[4]s.
`, d.socket(0), self(), devVolume, d.dir)
}
