// Package devcluster runs a cluster on one machine, with a child process for each node.
package devcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
)

const (
	// ClusterPorts is the distance from a node's portal to its cluster port.
	ClusterPorts = 100
	// RestartDelay is how long a node stays down, so that the user can watch the failover.
	RestartDelay = 30 * time.Second
)

// Options describe a cluster.
type Options struct {
	Dir   string // absolute; each node has a data directory and a log in it
	Nodes int
	Port  int            // of the first portal
	Flags []string       // of "isergate serve"
	Stop  syscall.Signal // ends a node, also if this process dies
	// Found, if set, replaces "cluster init" on the first node of a new cluster.
	Found      func(context.Context, *Node) error
	Warn, Note func(format string, args ...any)
}

// Node is a member of the cluster.
type Node struct {
	ID, Name, Dir   string
	Portal, Address string // for hosts, and for other nodes
	API             *api.Client

	process atomic.Pointer[os.Process]
	restart chan struct{}
}

// Socket returns the node's value for --api.
func (n *Node) Socket() string { return "unix:" + filepath.Join(n.Dir, config.SocketName) }

// Process returns the node's latest process.
func (n *Node) Process() *os.Process { return n.process.Load() }

// Restart ends the RestartDelay of a node that is down.
func (n *Node) Restart() {
	select {
	case n.restart <- struct{}{}:
	default:
	}
}

func (n *Node) log() string { return n.Dir + ".log" }

// Cluster is a set of running nodes.
type Cluster struct {
	Nodes []*Node

	opt       Options
	cancel    context.CancelCauseFunc
	running   sync.WaitGroup
	assembled atomic.Bool // from then on, a node that exits is restarted
}

// Start returns when all nodes are members and serve. They run until Stop, or the end of ctx.
func Start(ctx context.Context, opt Options) (*Cluster, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	c := &Cluster{opt: opt, cancel: cancel}
	if err := c.start(ctx); err != nil {
		cancel(err) // the exit of a node remains the cause
		c.Stop()
		return nil, context.Cause(ctx)
	}
	c.assembled.Store(true)
	return c, nil
}

func (c *Cluster) start(ctx context.Context) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	for i := range c.opt.Nodes {
		name := fmt.Sprint("node", i+1)
		n := &Node{
			Name: name, Dir: filepath.Join(c.opt.Dir, name), restart: make(chan struct{}),
			Portal: loopback(c.opt.Port + i), Address: loopback(c.opt.Port + ClusterPorts + i),
		}
		if err := os.MkdirAll(n.Dir, 0o700); err != nil {
			return err
		}
		if n.API, err = api.NewClient(n.Socket(), api.ClientOptions{}); err != nil {
			return err
		}
		c.Nodes = append(c.Nodes, n)
		c.running.Go(func() { c.supervise(ctx, program, i+1, n) })
	}
	return c.assemble(ctx)
}

// Stop returns when all nodes have exited. It may be called again.
func (c *Cluster) Stop() {
	c.cancel(nil)
	c.running.Wait()
	for _, n := range c.Nodes {
		n.API.Close()
	}
}

func (c *Cluster) supervise(ctx context.Context, program string, number int, n *Node) {
	for {
		err := c.serve(ctx, program, number, n)
		if ctx.Err() != nil {
			return
		}
		err = fmt.Errorf("node %d exited: %w: see %s", number, err, n.log())
		if !c.assembled.Load() {
			c.cancel(err)
			return
		}
		c.opt.Warn("%w. Restarting it in %s", err, RestartDelay)
		select {
		case <-ctx.Done():
		case <-n.restart:
		case <-time.After(RestartDelay):
		}
	}
}

// serve runs a node's process, and returns why it has ended.
func (c *Cluster) serve(ctx context.Context, program string, number int, n *Node) error {
	log, err := os.OpenFile(n.log(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	runtime.LockOSThread() // Pdeathsig follows the thread
	defer runtime.UnlockOSThread()
	cmd := exec.CommandContext(ctx, program, "serve", "--data-dir", n.Dir, "--name", n.Name,
		"--portal", n.Portal, "--cluster-listen", n.Address, "--dashboard", loopback(0))
	cmd.Args = append(cmd.Args, c.opt.Flags...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Cancel = func() error { return cmd.Process.Signal(c.opt.Stop) }
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: c.opt.Stop} // Ctrl-C reaches only this process
	if err := cmd.Start(); err != nil {
		return err
	}
	if n.process.Swap(cmd.Process) != nil {
		c.opt.Note("node %d restarted with PID %d", number, cmd.Process.Pid)
	}
	if err = cmd.Wait(); err == nil {
		return errors.New("stopped")
	}
	text, _ := os.ReadFile(log.Name())
	text = bytes.TrimSpace(text)
	if message, ok := bytes.CutPrefix(text[bytes.LastIndexByte(text, '\n')+1:], []byte("isergate: ")); ok {
		return errors.New(string(message))
	}
	return err
}
