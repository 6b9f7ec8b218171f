package modeltest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/internal/mirror"
	"github.com/isergate/isergate/objectstore"
)

// newestLevel is the format level of a new installation.
const newestLevel = 9

var errPowerOff = errors.New("power is off")

// node is one run of an engine, from boot to shutdown or power failure.
type node struct {
	*cache.Engine
	index int
	disk  *vfs.Mem
	maps  *homemap.Mem
	link  *link
	off   atomic.Bool

	bucket     objectstore.Bucket // link, tapped for the mirrors
	mirrors    *mirror.Set
	mirror     *mirror.Mirror // nil without one
	mirrorLink *link

	ctx    context.Context // of the tasks
	cancel context.CancelFunc
	tasks  sync.WaitGroup
}

func nodeID(index int) uuid.UUID { return uuid.UUID{15: byte(index + 1)} }

func (w *world) boot(index int, disk *vfs.Mem, maps *homemap.Mem) {
	w.nodes[index] = w.newNode(index, w.store, disk, maps)
	if w.mirror != nil {
		w.startMirror(w.nodes[index])
	}
	for _, c := range w.siteMirrors {
		w.nodes[index].mirrors.Add(c)
	}
}

func (w *world) newNode(index int, s *store, disk *vfs.Mem, maps *homemap.Mem) *node {
	n := &node{index: index, disk: disk, maps: maps, link: &link{store: s, name: fmt.Sprint("node", index), fetching: make(chan struct{})}}
	n.ctx, n.cancel = context.WithCancel(w.ctx)
	n.mirrors = w.newMirrors(n)
	n.bucket = n.mirrors.Tap(n.link)
	o := w.options
	o.Node, o.FS, o.HomeStore = nodeID(index), vfs.Through(disk, n.powered), maps
	o.Logger, o.FormatLevel, o.Mirrors = w.logger(index), int(w.level.Load()), n.mirrors
	var err error
	n.Engine, err = cache.Open(w.ctx, o)
	w.must("boot", err)
	return n
}

func (w *world) logger(node int) *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn})).With("node", node)
}

func (n *node) powered(_ string, op func() error) error {
	if n.off.Load() {
		return errPowerOff
	}
	return op()
}

// halt stops a node, and returns what its next boot finds.
func (w *world) halt(n *node, crash bool) (*vfs.Mem, *homemap.Mem) {
	synctest.Wait()
	disk, maps := n.disk, n.maps
	if crash {
		n.off.Store(true)
		if n.link.cut(); n.mirrorLink != nil {
			n.mirrorLink.cut()
		}
		disk, maps = disk.CrashClone(w.rng, vfs.CrashOptions{}), maps.CrashClone()
	}
	n.cancel()
	n.tasks.Wait()
	n.mirrors.Close()
	for _, v := range w.volumes {
		if n.index != standbyNode {
			v.copies[n.index].leave()
		}
	}
	if err := n.Close(context.Background()); err != nil && !crash {
		w.errorf("shutdown: %v", err)
	}
	layers := n.LayerStats()
	w.add("separate map part", layers.StoredParts)
	w.add("fetched map part", layers.FetchedParts)
	w.add("read of a layer file", layers.FileReads)
	w.add("background merge", layers.Merges)
	return disk, maps
}

// background runs an operation that faults may interrupt.
func (w *world) background(n *node, name string, op func(context.Context) error) {
	n.tasks.Go(func() {
		err := op(n.ctx)
		w.tracef("node%d ends %s: %v", n.index, name, err)
		if err == nil {
			w.count(name)
		}
	})
}
