package volume_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/iser/initiator"
)

// nodeEnv makes the test binary run one gateway, so that a test can kill it at a lifecycle step.
const nodeEnv = "ISERGATE_LIFECYCLE_NODE"

func TestMain(m *testing.M) {
	if os.Getenv(nodeEnv) == "" {
		os.Exit(m.Run())
	}
	go func() { // the parent holds the other end
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()
	fmt.Fprintln(os.Stderr, serve(os.Args[1], os.Args[2], os.Args[3]))
	os.Exit(1)
}

func serve(dir, address, bucket string) error {
	volume.StepHook = func(step string) {
		_, _ = os.ReadFile(filepath.Join(dir, step+".fifo")) // see pauseAt
		if os.Remove(filepath.Join(dir, step)) == nil {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {}
		}
	}
	c := config.Config{
		DataDir: filepath.Join(dir, "data"), Bucket: config.Bucket{URL: bucket}, Open: true,
		Portals: []config.Portal{{Listen: address + ":7401", Transport: config.TransportTCP}},
		Cluster: config.Cluster{Listen: address + ":7400"}, API: config.API{Socket: filepath.Join(dir, "s")},
	}
	if faults := c.Complete(); faults != nil {
		return fmt.Errorf("%v", faults)
	}
	c.Cache.Journal, c.Cache.Segment, c.Cache.DirtyBudget = 32*units.MiB, 4*units.MiB, 16*units.MiB
	c.Cache.Arena, c.Cache.ReadCache, c.Cache.ReadCacheMemory = 32*units.MiB, 16*units.MiB, 16*units.MiB
	c.Cache.ObjectAge = time.Hour // writes stay dirty until something asks for them
	for {
		n, err := gateway.Start(context.Background(), gateway.Options{Config: c, Logger: slog.Default()})
		if err != nil {
			return err
		}
		<-n.Again()
		if err := n.Stop(context.Background()); err != nil {
			return err
		}
	}
}

// node is a gateway in a process of its own.
type node struct {
	*api.Client
	t                    *testing.T
	dir, address, bucket string
	exited               chan struct{}
}

// newSite starts a standalone gateway, or a cluster if size is above one.
func newSite(t *testing.T, size int, bucket string) []*node {
	var nodes []*node
	subnet := reserveSubnet(t)
	for i := range size {
		dir, err := os.MkdirTemp("", "site") // short enough for a socket
		check(t, err)
		n := &node{t: t, dir: dir, address: fmt.Sprint(subnet, i+1), bucket: bucket}
		n.Client, err = api.NewClient("unix:"+dir+"/s", api.ClientOptions{})
		check(t, err)
		t.Cleanup(func() {
			if log, _ := os.ReadFile(dir + "/log"); t.Failed() {
				t.Logf("node %d:\n%s", i, log[max(0, len(log)-6000):])
			}
			n.Close()
			_ = os.RemoveAll(dir)
		})
		n.start()
		nodes = append(nodes, n)
		switch {
		case size == 1:
			return nodes
		case i == 0:
			check(t, n.InitCluster(t.Context()))
		default:
			token, err := nodes[0].NewToken(t.Context(), api.NewToken{})
			check(t, err)
			check(t, n.JoinCluster(t.Context(), api.JoinCluster{Token: token.Token}))
		}
		eventually(t, "the node is a member", func() bool {
			s, err := n.Status(t.Context())
			return err == nil && s.Member && s.State == api.Serving
		})
	}
	eventually(t, "every node votes", func() bool {
		c, err := nodes[0].Cluster(t.Context())
		return err == nil && !slices.ContainsFunc(c.Nodes, func(n api.ClusterNode) bool { return !n.Voter || n.State != "up" })
	})
	return nodes
}

// reserveSubnet returns a loopback prefix that no other test process uses.
func reserveSubnet(t *testing.T) string {
	for {
		subnet := fmt.Sprintf("127.%d.%d.", 1+rand.IntN(250), rand.IntN(250))
		if l, err := net.Listen("tcp", subnet+"254:7400"); !errors.Is(err, syscall.EADDRINUSE) {
			check(t, err)
			t.Cleanup(func() { _ = l.Close() })
			return subnet
		}
	}
}

func (n *node) start() {
	log, err := os.OpenFile(n.dir+"/log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	check(n.t, err)
	defer log.Close()
	cmd := exec.CommandContext(n.t.Context(), os.Args[0], n.dir, n.address, n.bucket)
	cmd.Env, cmd.Stderr = append(os.Environ(), nodeEnv+"=1", "GORACE=halt_on_error=1"), log
	_, err = cmd.StdinPipe()
	check(n.t, err)
	check(n.t, cmd.Start())
	exited := make(chan struct{})
	n.exited = exited
	go func() {
		_ = cmd.Wait()
		close(exited)
	}()
	n.t.Cleanup(func() { <-exited })
	eventually(n.t, "the node serves", func() bool {
		if n.dead() {
			n.t.Fatal("the node has exited")
		}
		s, err := n.Status(n.t.Context())
		return err == nil && s.State == api.Serving && s.Cluster == ""
	})
}

func (n *node) dead() bool {
	select {
	case <-n.exited:
		return true
	default:
		return false
	}
}

// crashAt runs verb and has the node killed when it reaches the step.
func (n *node) crashAt(step string, verb func() error) {
	n.t.Helper()
	trigger := filepath.Join(n.dir, step)
	check(n.t, os.WriteFile(trigger, nil, 0o600))
	n.t.Logf("crash at %q: %v", step, verb())
	eventually(n.t, "the node reaches "+step, n.dead)
	if _, err := os.Stat(trigger); err == nil {
		n.t.Fatalf("the node exited before %q", step)
	}
}

// pauseAt runs verb, and calls meanwhile while the node waits at the step.
func (n *node) pauseAt(step string, verb func() error, meanwhile func()) {
	path, done := filepath.Join(n.dir, step+".fifo"), make(chan error, 1)
	check(n.t, syscall.Mkfifo(path, 0o600))
	go func() { done <- verb() }()
	var pipe *os.File
	eventually(n.t, "the node reaches "+step, func() bool {
		pipe, _ = os.OpenFile(path, os.O_WRONLY|syscall.O_NONBLOCK, 0)
		return pipe != nil
	})
	check(n.t, os.Remove(path))
	meanwhile()
	check(n.t, errors.Join(pipe.Close(), <-done))
}

func (n *node) lists(name string) bool {
	n.t.Helper()
	all, err := n.Volumes(n.t.Context())
	check(n.t, err)
	return slices.ContainsFunc(all, func(v api.Volume) bool { return v.Name == name })
}

// healthy waits until a volume is served with all of its replicas in sync.
func (n *node) healthy(name string) (v api.Volume) {
	n.t.Helper()
	eventually(n.t, name+" is healthy", func() bool {
		v, _ = n.Volume(n.t.Context(), name)
		return v.State == "available" && v.ContractMet && len(v.Replicas)%3 == 0 &&
			!slices.ContainsFunc(v.Replicas, func(r api.Replica) bool { return !r.InSync })
	})
	return v
}

// attach maps a volume for the duration of f.
func (n *node) attach(name string, f func(*initiator.LUN) error) {
	t, target := n.t, "iqn.2026-11.com.example:lifecycle"
	t.Helper()
	n.healthy(name)
	if _, err := n.CreateTarget(t.Context(), api.CreateTarget{Name: target}); api.CodeOf(err) != api.CodeConflict {
		check(t, err)
	}
	_, err := n.MapLUN(t.Context(), target, api.MapLUN{Volume: name})
	check(t, err)
	s, err := initiator.Dial(t.Context(), initiator.Options{Portal: n.address + ":7401", InitiatorName: target + ".host", TargetName: target})
	check(t, err)
	lun, err := s.OpenLUN(t.Context(), 0)
	if err == nil {
		err = f(lun)
	}
	s.Kill()
	check(t, errors.Join(err, n.UnmapLUN(t.Context(), target, 0)))
}

func content(name string) []byte { return bytes.Repeat([]byte(name), 8192)[:8192] }

func (n *node) write(name string) {
	n.t.Helper()
	n.attach(name, func(l *initiator.LUN) error { return l.Write(n.t.Context(), 0, content(name), false) })
}

func (n *node) verify(name string) {
	n.t.Helper()
	got := make([]byte, len(content(name)))
	n.attach(name, func(l *initiator.LUN) error { return l.Read(n.t.Context(), 0, got) })
	if !bytes.Equal(got, content(name)) {
		n.t.Fatalf("volume %s holds %q", name, got[:16])
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(90 * time.Second); !done(); time.Sleep(25 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("timed out until ", what)
		}
	}
}
