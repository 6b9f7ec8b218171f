// Package demo runs "isergate demo": a disposable cluster, a host that verifies its disk, and steps
// that break the site and recover it with an operator's commands.
package demo

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/devcluster"
	"github.com/isergate/isergate/cmd/isergate/internal/owner"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	nodeCount = 3
	volume    = "db"
	hostName  = "db1"
	// stepLimit ends a start or a step that makes no progress.
	stepLimit = 10 * time.Minute
)

// nodeConfig takes the lease and the path of the master key. The sizes and the short grace period
// keep the demo well below spaceLimit.
const nodeConfig = `memory: 512MiB
cache: {journal: 128MiB, segment: 32MiB, read_cache: 96MiB}
gc: {grace: 1min}
cluster: {lease: %s}
encryption: {key_file: %q, default: true}
`

// Options describe a demo.
type Options struct {
	Dir                string // absolute
	Program, StepFlags string // shell text before and after the steps that it prints
	Bucket             string // URL of the user's store; empty for a directory below Dir
	Out                io.Writer
	Note               func(format string, args ...any)
}

// site is a running demo.
type site struct {
	Options
	life  context.Context // of the nodes
	data  string          // directory of the nodes, the bucket and the key
	port  int
	host  *host
	store *store // nil without Options.Bucket
	used  tally  // of the store; limitTraffic owns it while that runs

	turn     sync.Mutex // held by a step or by followOperator; guards what follows
	cluster  *devcluster.Cluster
	loggedIn time.Time // of the host
}

// Run runs the demo until ctx ends, and deletes its data. After a failure, it keeps the data and
// the logs until the next run, but not those in the user's store.
func Run(ctx context.Context, opt Options) error {
	dir, err := claim(opt.Dir)
	if err != nil {
		return err
	}
	defer dir.release()
	port, reservation, err := devcluster.ReservePorts(nodeCount)
	if err != nil {
		return err
	}
	defer reservation.Close()
	s := &site{Options: opt, data: dir.data(), port: port, host: newHost()}
	if err := s.chooseStore(ctx, dir); err != nil {
		return err
	}
	if err = s.run(ctx); ctx.Err() == nil {
		err = fmt.Errorf("the demo has stopped: %w\nits data and logs stay in %s until the next run", err, s.data)
	} else {
		err = nil
	}
	if err := errors.Join(err, s.removeStore(ctx, dir)); err != nil {
		return err
	}
	if err := dir.remove(); err != nil {
		return err
	}
	fmt.Fprintln(opt.Out, "\nThe demo has stopped, and its data is deleted.")
	return nil
}

// chooseStore also deals with the prefix of a demo that was killed. Only the same --bucket removes it.
func (s *site) chooseStore(ctx context.Context, dir *directory) (err error) {
	former := dir.recordedStore()
	if s.Bucket != "" {
		if s.store, err = newStore(ctx, s.Bucket); err != nil && former == nil {
			return errors.Join(err, dir.remove())
		} else if err != nil {
			return err
		}
	}
	switch {
	case former == nil:
	case s.store == nil || !s.store.adjoins(former):
		s.Note("an earlier demo has left objects below %s: delete them with your store's tools", former)
	default:
		fmt.Fprintf(s.Out, "Removing what an earlier demo has left below %s...\n", former)
		if err := former.remove(ctx); err != nil {
			return fmt.Errorf("cannot remove %s: %w", former, err)
		}
	}
	if s.store == nil {
		return dir.recordStore("")
	}
	fmt.Fprint(s.Out, s.store.announcement())
	return dir.recordStore(s.store.url())
}

func (s *site) removeStore(ctx context.Context, dir *directory) error {
	if s.store == nil {
		return nil
	}
	fmt.Fprintf(s.Out, "\nRemoving %s, after about %s. If you interrupt this, the next run here finishes it.\n", s.store, s.used.traffic)
	if err := s.store.remove(ctx); err != nil {
		return fmt.Errorf("cannot remove %s: %w\ndelete it with your store's tools, or run the same command here again", s.store, err)
	}
	fmt.Fprint(s.Out, s.store.remains())
	return dir.recordStore("")
}

func (s *site) run(ctx context.Context) error {
	ctx, stop := context.WithCancelCause(ctx)
	s.life = ctx
	var background sync.WaitGroup
	background.Go(func() { stop(limitSpace(ctx, s.data, spaceLimit)) })
	background.Go(func() { stop(s.runHost(ctx)) })
	if s.store != nil {
		background.Go(func() { stop(s.limitTraffic(ctx)) })
	}
	stop(s.serve(ctx))
	background.Wait()
	if s.cluster != nil {
		s.cluster.Stop()
	}
	s.host.disconnect()
	return context.Cause(ctx)
}

func (s *site) serve(ctx context.Context) error {
	l, err := listen(s.Dir) // first, so that an early step waits
	if err != nil {
		return err
	}
	defer l.Close()
	if err := s.setUp(ctx); err != nil {
		return err
	}
	return serveSteps(ctx, l, s.take)
}

func (s *site) bucket() string {
	if s.store != nil {
		return s.store.url()
	}
	return filepath.Join(s.data, "bucket")
}

func (s *site) keyFile() string    { return filepath.Join(s.data, "master.key") }
func (s *site) configFile() string { return filepath.Join(s.data, "isergate.yaml") }

// first returns the node that takes the commands and has the dashboard. No failover involves it.
func (s *site) first() *devcluster.Node { return s.cluster.Nodes[0] }

func (s *site) setUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	s.turn.Lock()
	defer s.turn.Unlock()
	settings := fmt.Appendf(nil, nodeConfig, config.RecommendedLease, s.keyFile())
	if s.store != nil {
		settings = append(settings, storeConfig...)
	}
	fmt.Fprintln(s.Out, "Starting three nodes, and filling a disk...")
	var key [32]byte
	rand.Read(key[:])
	err := cmp.Or(
		os.WriteFile(s.keyFile(), fmt.Appendf(nil, "%x\n", key), 0o600),
		os.WriteFile(s.configFile(), settings, 0o600))
	if err != nil {
		return err
	}
	if err := s.startNodes(nil); err != nil {
		return err
	}
	for _, args := range [][]string{
		{"host", "add", hostName, initiatorName},
		{"volume", "create", volume, "--size", fmt.Sprint(diskMiB, "MiB"), "--history", "10min", "--protect", "--host", hostName, "--if-not-exists"},
	} {
		if err := command(ctx, io.Discard, s.first(), args...); err != nil {
			return err
		}
	}
	if err := s.prepare(ctx); err != nil {
		return err
	}
	if err := s.connect(ctx); err != nil {
		return err
	}
	if err := s.host.fill(ctx); err != nil {
		return err
	}
	s.host.setBusy(true)
	return s.explain(ctx)
}

func (s *site) startNodes(found func(context.Context, *devcluster.Node) error) (err error) {
	s.cluster, err = devcluster.Start(s.life, devcluster.Options{
		Dir: s.data, Nodes: nodeCount, Port: s.port, Stop: syscall.SIGKILL, Found: found,
		Flags: []string{"--config", s.configFile(), "--bucket", s.bucket()},
		Note:  s.Note, Warn: func(format string, args ...any) { s.Note("%v", fmt.Errorf(format, args...)) },
	})
	return err
}

// connect logs the host in. Attaching again changes nothing, and returns the portals and the secret.
func (s *site) connect(ctx context.Context) error {
	s.loggedIn = time.Now()
	return await(ctx, func() error {
		a, err := s.first().API.AttachVolume(ctx, volume, hostName, api.AttachVolume{})
		if err != nil {
			return fmt.Errorf("cannot attach the disk: %w", err)
		}
		if err := s.host.connect(ctx, a); err != nil {
			return fmt.Errorf("the host cannot log in: %w", err)
		}
		return nil
	})
}

// prepare restarts the nodes that are down, and waits until each has a current copy of the disk.
func (s *site) prepare(ctx context.Context) error {
	return await(ctx, func() error {
		for _, n := range s.cluster.Nodes {
			n.Restart()
		}
		for _, n := range s.cluster.Nodes {
			if err := n.Serving(ctx); err != nil {
				return fmt.Errorf("%s: %w", n.Name, err)
			}
		}
		v, err := s.first().API.Volume(ctx, volume)
		if err != nil {
			return err
		}
		if len(v.Replicas) < nodeCount || slices.ContainsFunc(v.Replicas, func(r api.Replica) bool { return !r.InSync }) {
			return errors.New("the disk does not have three current copies")
		}
		return nil
	})
}

func (s *site) explain(ctx context.Context) error {
	link, err := s.first().API.NewDashboardLink(ctx)
	if err != nil {
		return err
	}
	home := "a directory that stands in for S3"
	if s.store != nil {
		home = "your bucket"
	}
	fmt.Fprintf(s.Out, `
Three nodes replicate the disk %s, and upload it, encrypted, to %s.
The host %s keeps writing to it over iSER, and checks every read.

Dashboard: %s

Take these steps in another terminal, in this directory:
`, volume, home, hostName, link.URL)
	for i, step := range steps {
		fmt.Fprintf(s.Out, "\n  %d. %s\n     %s demo %s%s\n", i+1, step.purpose, s.Program, step.name, s.StepFlags)
	}
	fmt.Fprintf(s.Out, `
For other commands, such as "status", or "dashboard" for a new link, first run:
  export ISERGATE_API=%s

Then, to attach a disk of your own with qemu-img, which needs no root:
  %[2]s host add laptop iqn.2026-11.com.example:laptop
  %[2]s volume create mine --size 64MiB --host laptop
  eval "$(%[2]s host connect laptop --for qemu)"

Ctrl-C stops the demo and deletes its data.
`, owner.Quote(s.first().Socket()), s.Program)
	return nil
}

// command runs this program as an operator would on a node, and shows the line and its output.
func command(ctx context.Context, w io.Writer, n *devcluster.Node, args ...string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	line := "isergate"
	for _, arg := range args {
		line += " " + owner.Quote(arg)
	}
	fmt.Fprintf(w, "\n    $ %s\n", line)
	for attempt := 1; ; attempt++ {
		cmd := exec.CommandContext(ctx, program, args...)
		// The user's variables may name a real site.
		cmd.Env = append(os.Environ(), "ISERGATE_API="+n.Socket(), "ISERGATE_TOKEN=")
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must end ctx before it ends the command
		output, err := cmd.CombinedOutput()
		for text := range strings.Lines(string(output)) {
			fmt.Fprint(w, "    ", text)
		}
		if err == nil {
			fmt.Fprintln(w)
			return nil
		}
		// On a busy machine, a command can meet an election. All of the demo's can be repeated.
		if attempt == 5 || backoff.Sleep(ctx, time.Duration(attempt)*time.Second) != nil {
			return fmt.Errorf("%s: %w: %s", line, err, strings.TrimSpace(string(output)))
		}
		fmt.Fprintf(w, "    $ %s\n", line)
	}
}

// await repeats f until it succeeds. When ctx ends, it returns the last error before that.
func await(ctx context.Context, f func() error) error {
	var last error
	for {
		err := f()
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return cmp.Or(last, err)
		}
		last = err
		_ = backoff.Sleep(ctx, 100*time.Millisecond) // the next attempt sees the end of ctx
	}
}
