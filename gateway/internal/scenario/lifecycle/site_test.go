// Package lifecycle interrupts the creation, cloning, rollback and deletion of volumes on whole gateways.
package lifecycle

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/sitetest"
	"github.com/isergate/isergate/iser/initiator"
)

func TestMain(m *testing.M) {
	sitetest.ServeIfChild[child]()
	m.Run()
}

// child is a gateway that a test can pause or kill at a lifecycle step.
type child struct{ Dir, Address, Bucket string }

var hookOnce sync.Once

func (s child) Start(ctx context.Context, c config.Config) (sitetest.Node, error) {
	hookOnce.Do(func() { volume.StepHook = s.atStep })
	return gateway.Start(ctx, gateway.Options{Config: c, Logger: slog.Default()})
}

func (s child) atStep(step string) {
	_, _ = os.ReadFile(filepath.Join(s.Dir, step+".fifo")) // see pauseAt
	if os.Remove(filepath.Join(s.Dir, step)) == nil {
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		select {}
	}
}

func (s child) Config() (config.Config, error) {
	c := config.Config{
		DataDir: filepath.Join(s.Dir, "data"), Bucket: config.Bucket{URL: s.Bucket}, Open: true,
		Portals: []config.Portal{{Listen: s.Address + ":7401", Transport: config.TransportTCP}},
		Cluster: config.Cluster{Listen: s.Address + ":7400"}, API: config.API{Socket: filepath.Join(s.Dir, "s")},
	}
	if faults := c.Complete(); faults != nil {
		return c, fmt.Errorf("%v", faults)
	}
	c.Cache.Journal, c.Cache.Segment, c.Cache.DirtyBudget = 32*units.MiB, 4*units.MiB, 16*units.MiB
	c.Cache.Arena, c.Cache.ReadCache, c.Cache.ReadCacheMemory = 32*units.MiB, 16*units.MiB, 16*units.MiB
	c.Cache.ObjectAge = time.Hour // writes stay dirty until something asks for them
	return c, nil
}

// node is a gateway in a process of its own.
type node struct {
	*api.Client
	t                    *testing.T
	dir, address, bucket string
	process              *sitetest.Child
}

// newSite starts a standalone gateway, or a cluster if size is above one.
func newSite(t *testing.T, size int, bucket string) []*node {
	var nodes []*node
	var clients []*api.Client
	for i := range size {
		dir, err := os.MkdirTemp("", "site") // short enough for a socket
		check(t, err)
		n := &node{t: t, dir: dir, address: sitetest.FreeHost(t), bucket: bucket}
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
		nodes, clients = append(nodes, n), append(clients, n.Client)
	}
	if size > 1 {
		sitetest.FormCluster(t, clients...)
	}
	return nodes
}

func (n *node) start() {
	log, err := os.OpenFile(n.dir+"/log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	check(n.t, err)
	defer log.Close()
	process, err := sitetest.StartChild(child{n.dir, n.address, n.bucket}, log)
	check(n.t, err)
	n.process = process
	n.t.Cleanup(func() { _ = process.Kill() })
	eventually(n.t, "the node serves", func() bool {
		if n.dead() {
			n.t.Fatal("the node has exited")
		}
		s, err := n.Status(n.t.Context())
		return err == nil && s.State == api.Serving && s.Cluster == ""
	})
}

func (n *node) dead() bool { return n.process.Exited() }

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
