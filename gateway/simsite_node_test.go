package gateway

import (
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
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/network/simnet"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
)

var errSimDown = errors.New("the simulated node is down")

// simNode is one machine of a site. Any goroutine may crash it; only one starts, stops and wipes it.
type simNode struct {
	site    *worldSite
	name    string
	cfg     config.Config // for the next start or reload
	net     *simnet.Interface
	client  *api.Client
	process atomic.Pointer[simProcess] // the latest one

	// The engine's files are in memory. The catalogue, the Raft log and the rest are in cfg.DataDir.
	disk *vfs.Mem
	maps *homemap.Mem

	syncDelay      atomic.Int64           // nanoseconds that a sync takes on the journal's disk
	everySyncDelay atomic.Int64           // likewise for every sync of any file: see slowDown
	diskFull       atomic.Bool            // see failIfFull
	brokenFiles    atomic.Pointer[string] // see failIfBroken
	// bucketFault, if set, is called before each request of this node, which fails with its error.
	bucketFault atomic.Pointer[func(context.Context, objectstore.Op) error]
}

// simProcess is one run of "isergate serve".
type simProcess struct {
	node    *simNode
	gateway atomic.Pointer[Node]
	quit    context.CancelFunc
	ended   chan struct{}
	err     error       // of the last start or stop; valid once ended is closed
	dead    atomic.Bool // it has crashed or ended
	killed  atomic.Bool

	mu      sync.Mutex // orders a crash and the end of the process
	restore func()     // returns the disks to their state at the crash
}

// addNode adds a machine with empty disks, and does not start it.
func (s *worldSite) addNode() *simNode {
	w := s.w
	n := &simNode{site: s, name: fmt.Sprint(s.name, len(s.nodes)+1), net: w.net.NewInterface()}
	n.cfg = config.Config{
		Name: n.name, DataDir: filepath.Join(s.dir, n.name), Bucket: config.Bucket{URL: s.options.bucket.url}, Open: true,
		Portals: []config.Portal{{Listen: n.net.Address(simnet.PortalPort), Transport: config.TransportTCP}},
		Cluster: config.Cluster{Listen: n.net.Address(simnet.ClusterPort)}, API: config.API{Socket: "/simulated"},
		Cache: config.Cache{Journal: 128 * units.MiB, Segment: 32 * units.MiB, Arena: 32 * units.MiB, MapMemory: 16 * units.MiB,
			ReadCache: 64 * units.MiB, ReadCacheMemory: 16 * units.MiB},
	}
	if len(s.options.keys) > 0 {
		n.cfg.Encryption.KeyFile = s.keyFile()
	}
	if lease := os.Getenv("ISERGATE_LEASE"); lease != "" {
		var err error
		n.cfg.Cluster.Lease, err = time.ParseDuration(lease)
		noError(w.t, err)
	}
	if s.options.configure != nil {
		s.options.configure(&n.cfg)
	}
	if faults := n.cfg.Complete(); faults != nil {
		w.t.Fatal(faults)
	}
	operator := w.net.NewInterface()
	n.client = api.NewClientOver(n.name, func(ctx context.Context) (net.Conn, error) {
		return operator.DialContext(ctx, "tcp", n.net.Address(simnet.APIPort))
	})
	n.wipe()
	w.t.Cleanup(func() {
		n.crash()
		_ = n.stop()
	})
	s.nodes = append(s.nodes, n)
	return n
}

// gateway returns the running gateway, or nil.
func (n *simNode) gateway() *Node {
	if p := n.process.Load(); p != nil && !p.dead.Load() {
		return p.gateway.Load()
	}
	return nil
}

func (n *simNode) running() bool { return n.gateway() != nil }

// isolate cuts the node off from its peers, or reconnects it. Hosts and buckets are not affected.
func (n *simNode) isolate(on bool) {
	n.site.w.tracef("%s isolated: %t", n.name, on)
	n.net.Isolate(on)
}

// loseBuckets fails the node's requests to all buckets, each after the given time.
func (n *simNode) loseBuckets(after time.Duration) {
	n.bucketFault.Store(new(func(ctx context.Context, _ objectstore.Op) error {
		_ = backoff.Sleep(ctx, after) // the request fails in either case
		return errSimOutage
	}))
}

// mend ends the faults of the node's network.
func (n *simNode) mend() {
	n.bucketFault.Store(nil)
	n.net.LoseLargePackets(false)
}

func (n *simNode) reload() error {
	g := n.gateway()
	if g == nil {
		return errSimDown
	}
	return errorOf(g.Reload(n.site.w.t.Context(), func() (config.Config, error) { return n.cfg, nil }))
}

// start starts the node unless it runs.
func (n *simNode) start() error {
	if n.running() {
		return nil
	}
	_ = n.stop() // waits for a crashed process
	n.site.w.tracef("%s starts", n.name)
	ctx, quit := context.WithCancel(context.Background())
	p := &simProcess{node: n, quit: quit, ended: make(chan struct{})}
	n.net.Power(true)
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

// stop stops the node cleanly, if it runs.
func (n *simNode) stop() error {
	p, running := n.process.Load(), n.running()
	if p == nil {
		return nil
	}
	p.quit()
	<-p.ended
	if !running {
		return nil
	}
	n.site.w.tracef("%s has stopped", n.name)
	return p.err
}

// crash cuts the power. Goroutines cannot be killed, so the gateway is stopped without network or
// buckets, and its disks are then put back as they were.
func (n *simNode) crash() { n.halt(false) }

// kill is crash, but the Raft log stays the same file, as when only the process dies.
func (n *simNode) kill() { n.halt(true) }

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

func (n *simNode) halt(killed bool) {
	time.Sleep(time.Nanosecond) // all other goroutines block first, so the disks are copied at one instant
	w, p := n.site.w, n.process.Load()
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dead.Swap(true) {
		return
	}
	p.killed.Store(killed)
	w.tracef("%s crashes", n.name)
	maps := n.maps.CrashClone()
	disk := n.disk.CrashClone(rand.New(rand.NewPCG(w.draw(n.name, time.Since(w.began)), 0)), vfs.CrashOptions{})
	dir, image := n.cfg.DataDir, n.cfg.DataDir+".crashed"
	err := os.CopyFS(image, os.DirFS(dir))
	for errors.Is(err, fs.ErrNotExist) && os.RemoveAll(image) == nil { // a timer of the same instant has renamed a file
		err = os.CopyFS(image, os.DirFS(dir))
	}
	p.restore = func() {
		n.disk, n.maps = disk, maps
		if killed {
			err = errors.Join(err, keepRaftLog(dir, image))
		}
		if err := errors.Join(err, os.RemoveAll(dir), os.Rename(image, dir)); err != nil {
			w.t.Errorf("crash of %s: %v", n.name, err)
		}
	}
	n.net.Power(false)
	p.quit()
}

// wipe crashes the node and replaces its disks with empty ones.
func (n *simNode) wipe() {
	n.crash()
	_ = n.stop()
	t, dir := n.site.w.t, n.cfg.DataDir
	n.disk, n.maps = vfs.NewMem(), homemap.NewMem()
	noError(t, errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)))
	if level := n.site.options.level; level != 0 {
		file, err := catalog.OpenFile(dir)
		noError(t, err)
		noError(t, errors.Join(catalog.SetLevel(file, uint8(level)), file.Close()))
	}
}

// serve runs the gateway until ctx ends, and restarts it when it has entered a cluster.
func (p *simProcess) serve(ctx context.Context, serving func()) error {
	n := p.node
	m := machine{
		engine: func(o *cache.Options) {
			o.PrivateMapExtents = n.site.w.privateExtents
			o.FS, o.HomeStore = vfs.Faulty(vfs.Faulty(vfs.Faulty(n.disk, n.delaySync), n.failIfFull), n.failIfBroken), n.maps
			n.maps.Fault = func(string, bool) error { return n.failIfBroken(vfs.OpWrite, "/maps/", 0, 0) }
		},
		openBucket: p.openBucket, listenAPI: p.listenAPI, sharesProcess: true,
	}
	o := Options{Config: n.cfg, Version: "test", Logger: slog.New(slog.NewTextHandler(p, nil)).With("at", n.name)}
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
		if p.killed.Load() && g.member != nil {
			_ = g.member.Raft.Close() // or Stop would wait for handovers, and delay the restart
		}
		if err := g.Stop(context.Background()); err != nil || ctx.Err() != nil {
			return err
		}
	}
}

func (n *simNode) delaySync(op vfs.Op, name string, _ int64, _ int) error {
	if commitsToJournal(op, name) {
		time.Sleep(time.Duration(n.syncDelay.Load()))
	}
	if op == vfs.OpSync || op == vfs.OpSyncData || op == vfs.OpSyncDir {
		time.Sleep(time.Duration(n.everySyncDelay.Load()))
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
	p.node.net.Power(false)
	close(p.ended)
}

// Write receives the gateway's log.
func (p *simProcess) Write(line []byte) (int, error) {
	if p.dead.Load() {
		return len(line), nil
	}
	return p.node.site.w.logged.Write(line)
}

func (p *simProcess) listenAPI(h http.Handler) (net.Listener, http.Handler, error) {
	n, w := p.node, p.node.site.w
	l, err := n.net.Listen("tcp", n.net.Address(simnet.APIPort))
	return l, http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
		reply := &simReply{ResponseWriter: to, status: http.StatusOK}
		h.ServeHTTP(reply, r)
		if p.dead.Load() {
			return
		}
		w.tracef("%s %s %s: %d", n.name, r.Method, r.URL.Path, reply.status)
		if w.onAPI != nil {
			w.onAPI(n, r.Method, r.URL.Path, reply.status)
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
