package gateway

import (
	"path/filepath"
	"sync"
	"time"

	"github.com/isergate/isergate/internal/simsync"
)

// slowedNodes has each *simNode whose real files sync slowly, by its data directory.
var slowedNodes sync.Map

func init() {
	simsync.Done = func(path string) {
		for ; path != filepath.Dir(path); path = filepath.Dir(path) {
			if n, ok := slowedNodes.Load(path); ok {
				time.Sleep(time.Duration(n.(*simNode).everySyncDelay.Load()))
				return
			}
		}
	}
}

// slowDown adds a delay to every sync of the node: in the engine's files, the Raft log, and all
// files that are written through package vfs. The maps are in memory, and have no syncs.
func (n *simNode) slowDown(delay time.Duration) {
	n.everySyncDelay.Store(int64(delay))
	if _, known := slowedNodes.Swap(n.cfg.DataDir, n); !known {
		n.site.w.t.Cleanup(func() {
			time.Sleep(time.Duration(n.everySyncDelay.Swap(0))) // a stop does not wait for probes
			slowedNodes.Delete(n.cfg.DataDir)
		})
	}
}

func (s *worldSite) slowDown(delay time.Duration) {
	s.w.tracef("%s: every sync takes %v", s.name, delay)
	for _, n := range s.nodes {
		n.slowDown(delay)
	}
}
