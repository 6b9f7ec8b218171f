package testsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/seam"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/network/simnet"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
)

var ErrSimDown = errors.New("the simulated node is down")

// SimNode is one machine of a site. Any goroutine may crash it; only one starts, stops and wipes it.
type SimNode struct {
	Site    *WorldSite
	Name    string
	Cfg     config.Config // for the next start or reload
	Net     *simnet.Interface
	Client  *api.Client
	process atomic.Pointer[simProcess] // the latest one

	// The engine's files are in memory. The catalogue, the Raft log and the rest are in cfg.DataDir.
	Disk *vfs.Mem
	Maps *homemap.Mem

	SyncDelay      atomic.Int64           // nanoseconds that a sync takes on the journal's disk
	EverySyncDelay atomic.Int64           // likewise for every sync of any file: see SlowDown
	DiskFull       atomic.Bool            // see failIfFull
	BrokenFiles    atomic.Pointer[string] // see failIfBroken
	stallEnd       atomic.Int64           // see Stall; in nanoseconds of Unix time
	pauseEnd       atomic.Int64           // likewise for Pause
	drive          driveFaults
	// BucketFault, if set, is called before each request of this node, which fails with its error.
	BucketFault atomic.Pointer[func(context.Context, objectstore.Op) error]
}

// simProcess is one run of "isergate serve".
type simProcess struct {
	Node    *SimNode
	gateway atomic.Pointer[Node]
	quit    context.CancelFunc
	ended   chan struct{}
	err     error       // of the last start or stop; valid once ended is closed
	dead    atomic.Bool // it has crashed or ended
	killed  atomic.Bool

	mu      sync.Mutex // orders a crash and the end of the process
	restore func()     // returns the disks to their state at the crash
}

// AddNode adds a machine with empty disks, and does not start it.
func (s *WorldSite) AddNode() *SimNode {
	w := s.W
	n := &SimNode{Site: s, Name: fmt.Sprint(s.Name, len(s.Nodes)+1), Net: w.Net.NewInterface()}
	c := &n.Cfg
	if s.Options.Init {
		*c = s.settingsOfInit()
	}
	c.Name, c.DataDir, c.Bucket.URL, c.Open = n.Name, filepath.Join(s.dir, n.Name), s.Options.Bucket.URL, true
	c.Portals = []config.Portal{{Listen: n.Net.Address(simnet.PortalPort), Transport: config.TransportTCP}}
	c.Cluster.Listen, c.API.Socket = n.Net.Address(simnet.ClusterPort), "/simulated"
	c.Cache.Journal, c.Cache.Segment, c.Cache.Arena = 128*units.MiB, 32*units.MiB, 32*units.MiB
	c.Cache.MapMemory, c.Cache.ReadCache, c.Cache.ReadCacheMemory = 16*units.MiB, 64*units.MiB, 16*units.MiB
	if len(s.Options.Keys) > 0 {
		n.Cfg.Encryption.KeyFile = s.keyFile()
	}
	if lease := os.Getenv("ISERGATE_LEASE"); lease != "" {
		var err error
		n.Cfg.Cluster.Lease, err = time.ParseDuration(lease)
		NoError(w.T, err)
	}
	if s.Options.Configure != nil {
		s.Options.Configure(&n.Cfg)
	}
	if faults := n.Cfg.Complete(); faults != nil {
		w.T.Fatal(faults)
	}
	operator := w.Net.NewInterface()
	n.Client = api.NewClientOver(n.Name, func(ctx context.Context) (net.Conn, error) {
		return operator.DialContext(ctx, "tcp", n.Net.Address(simnet.APIPort))
	})
	n.Wipe()
	w.T.Cleanup(func() {
		n.Crash()
		_ = n.Stop()
		time.Sleep(time.Duration(n.drive.longestRead.Load())) // a stop does not wait for probes
	})
	s.Nodes = append(s.Nodes, n)
	return n
}

// Gateway returns the running gateway, or nil.
func (n *SimNode) Gateway() *Node {
	if p := n.process.Load(); p != nil && !p.dead.Load() {
		return p.gateway.Load()
	}
	return nil
}

func (n *SimNode) Running() bool { return n.Gateway() != nil }

// Isolate cuts the node off from its peers, or reconnects it. Hosts and buckets are not affected.
func (n *SimNode) Isolate(on bool) {
	n.Site.W.Tracef("%s isolated: %t", n.Name, on)
	n.Net.Isolate(on)
}

// LoseBuckets fails the node's requests to all buckets, each after the given time.
func (n *SimNode) LoseBuckets(after time.Duration) {
	n.BucketFault.Store(new(func(ctx context.Context, _ objectstore.Op) error {
		_ = backoff.Sleep(ctx, after) // the request fails in either case
		return ErrSimOutage
	}))
}

// HangRequests leaves the node's requests of one kind without an answer, until Mend.
func (n *SimNode) HangRequests(hung objectstore.Op) {
	hang := new(func(context.Context, objectstore.Op) error)
	*hang = func(ctx context.Context, op objectstore.Op) error {
		for op == hung && n.BucketFault.Load() == hang {
			if err := backoff.Sleep(ctx, 250*time.Millisecond); err != nil {
				return fmt.Errorf("%w: %w", objectstore.ErrTransient, err)
			}
		}
		return nil
	}
	n.BucketFault.Store(hang)
}

// Mend ends the faults of the node's network.
func (n *SimNode) Mend() {
	n.BucketFault.Store(nil)
	n.Net.LoseLargePackets(false)
}

func (n *SimNode) Reload() error {
	g := n.Gateway()
	if g == nil {
		return ErrSimDown
	}
	return ErrorOf(g.Reload(n.Site.W.T.Context(), func() (config.Config, error) { return n.Cfg, nil }))
}

// Start starts the node unless it runs.
func (n *SimNode) Start() error {
	if n.Running() {
		return nil
	}
	_ = n.Stop() // waits for a crashed process
	n.Site.W.Tracef("%s starts", n.Name)
	ctx, quit := context.WithCancel(context.Background())
	p := &simProcess{Node: n, quit: quit, ended: make(chan struct{})}
	n.Net.Power(true)
	n.process.Store(p)
	serving := make(chan struct{})
	go func() {
		p.err = p.serve(ctx, sync.OnceFunc(func() { close(serving) }))
		p.end()
	}()
	select {
	case <-serving:
		return nil
	case <-p.ended:
		return p.err
	}
}

// Stop stops the node cleanly, if it runs.
func (n *SimNode) Stop() error {
	p, running := n.process.Load(), n.Running()
	if p == nil {
		return nil
	}
	p.quit()
	<-p.ended
	if !running {
		return nil
	}
	n.Site.W.Tracef("%s has stopped", n.Name)
	return p.err
}

// Crash cuts the power. Goroutines cannot be killed, so the gateway is stopped without network or
// buckets, and its disks are then put back as they were.
func (n *SimNode) Crash() { n.halt(false) }

// Kill is crash, but the Raft log stays the same file, as when only the process dies.
func (n *SimNode) Kill() { n.halt(true) }

// keepRaftLog puts the Raft log of dir into image, with the contents that it has there.
func keepRaftLog(dir, image string) error {
	logs, err := fs.Glob(os.DirFS(image), "cluster/*/log")
	for _, name := range logs {
		original, copied := filepath.Join(dir, name), filepath.Join(image, name)
		text, readErr := os.ReadFile(copied)
		err = errors.Join(err, readErr, os.WriteFile(original, text, 0o600), os.Rename(original, copied))
	}
	return err
}

func (n *SimNode) halt(killed bool) {
	time.Sleep(time.Nanosecond) // all other goroutines block first, so the disks are copied at one instant
	w, p := n.Site.W, n.process.Load()
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dead.Swap(true) {
		return
	}
	p.killed.Store(killed)
	w.Tracef("%s crashes", n.Name)
	maps := n.Maps.CrashClone()
	disk := n.Disk.CrashClone(rand.New(rand.NewPCG(w.Draw(n.Name, time.Since(w.Began)), 0)), vfs.CrashOptions{})
	dir, image := n.Cfg.DataDir, n.Cfg.DataDir+".crashed"
	err := os.CopyFS(image, os.DirFS(dir))
	for errors.Is(err, fs.ErrNotExist) && os.RemoveAll(image) == nil { // a timer of the same instant has renamed a file
		err = os.CopyFS(image, os.DirFS(dir))
	}
	p.restore = func() {
		n.Disk, n.Maps = disk, maps
		if killed {
			err = errors.Join(err, keepRaftLog(dir, image))
		}
		if err := errors.Join(err, os.RemoveAll(dir), os.Rename(image, dir)); err != nil {
			w.T.Errorf("crash of %s: %v", n.Name, err)
		}
	}
	n.Net.Power(false)
	p.quit()
}

// Wipe crashes the node and replaces its disks with empty ones.
func (n *SimNode) Wipe() {
	n.Crash()
	_ = n.Stop()
	t, dir := n.Site.W.T, n.Cfg.DataDir
	n.Disk, n.Maps = vfs.NewMem(), homemap.NewMem()
	n.MendDrive()
	NoError(t, errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)))
	if level := n.Site.Options.Level; level != 0 {
		file, err := catalog.OpenFile(dir)
		NoError(t, err)
		NoError(t, errors.Join(catalog.SetLevel(file, uint8(level)), file.Close()))
	}
}

// serve runs the gateway until ctx ends, and restarts it when it has entered a cluster.
func (p *simProcess) serve(ctx context.Context, serving func()) error {
	n := p.Node
	m := seam.Machine{
		Engine: func(o *cache.Options) {
			o.PrivateMapExtents, o.HotMemoryBytes = n.Site.W.PrivateExtents, n.Site.W.HotMemoryBytes
			o.FS, o.HomeStore = n.Disk, n.Maps
			for _, hook := range []vfs.Hook{n.delaySync, n.delayRead, n.failIfFull, n.failIfBroken, n.failIfDead} {
				o.FS = vfs.Faulty(o.FS, hook)
			}
			n.Maps.Fault = func(string, bool) error {
				return cmp.Or(n.failIfDead(vfs.OpWrite, "/maps/", 0, 0), n.failIfBroken(vfs.OpWrite, "/maps/", 0, 0))
			}
		},
		OpenBucket: p.openBucket, ListenAPI: p.listenAPI, SharesProcess: true,
	}
	o := gateway.Options{Config: n.Cfg, Version: "test", Logger: slog.New(slog.NewTextHandler(p, nil)).With("at", n.Name)}
	for {
		g, err := startOn(ctx, m, o)
		if err != nil {
			return err
		}
		p.gateway.Store(g)
		serving()
		select {
		case <-ctx.Done():
		case <-g.Again():
		}
		if p.killed.Load() && g.Parts.Member != nil {
			_ = g.Parts.Member.Raft.Close() // or Stop would wait for handovers, and delay the restart
		}
		if err := g.Stop(context.Background()); err != nil || ctx.Err() != nil {
			return err
		}
	}
}

func (n *SimNode) delaySync(op vfs.Op, name string, _ int64, _ int) error {
	if commitsToJournal(op, name) {
		time.Sleep(time.Duration(n.SyncDelay.Load()))
	}
	if op == vfs.OpSync || op == vfs.OpSyncData || op == vfs.OpSyncDir {
		n.awaitSync()
	}
	return nil
}

func (p *simProcess) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dead.Swap(true) {
		p.restore()
	}
	p.gateway.Store(nil)
	p.Node.Net.Power(false)
	close(p.ended)
}

// Write receives the gateway's log.
func (p *simProcess) Write(line []byte) (int, error) {
	if p.dead.Load() {
		return len(line), nil
	}
	return p.Node.Site.W.logged.Write(line)
}

func (p *simProcess) listenAPI(h http.Handler) (net.Listener, http.Handler, error) {
	n, w := p.Node, p.Node.Site.W
	l, err := n.Net.Listen("tcp", n.Net.Address(simnet.APIPort))
	return l, http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
		reply := &simReply{ResponseWriter: to, status: http.StatusOK}
		h.ServeHTTP(reply, r)
		if p.dead.Load() {
			return
		}
		w.Tracef("%s %s %s: %d", n.Name, r.Method, r.URL.Path, reply.status)
		if w.OnAPI != nil {
			w.OnAPI(n, r.Method, r.URL.Path, reply.status)
		}
	}), err
}

// simReply notes the status of a response.
type simReply struct {
	http.ResponseWriter
	status int
}

func (r *simReply) WriteHeader(status int) {
	r.status = status
	r.ResponseWriter.WriteHeader(status)
}

func (r *simReply) Unwrap() http.ResponseWriter { return r.ResponseWriter }
