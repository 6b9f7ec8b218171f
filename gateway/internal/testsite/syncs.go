package testsite

import (
	"path/filepath"
	"sync"
	"time"

	"github.com/isergate/isergate/internal/simsync"
)

// slowedNodes has each *SimNode whose real files sync slowly, by its data directory.
var slowedNodes sync.Map

func init() {
	simsync.Done = func(path string) {
		for ; path != filepath.Dir(path); path = filepath.Dir(path) {
			if n, ok := slowedNodes.Load(path); ok {
				time.Sleep(time.Duration(n.(*SimNode).EverySyncDelay.Load()))
				return
			}
		}
	}
}

// SlowDown adds a delay to every sync of the node: in the engine's files, the Raft log, and all
// files that are written through package vfs. The maps are in memory, and have no syncs.
func (n *SimNode) SlowDown(delay time.Duration) {
	n.EverySyncDelay.Store(int64(delay))
	if _, known := slowedNodes.Swap(n.Cfg.DataDir, n); !known {
		n.Site.W.T.Cleanup(func() {
			time.Sleep(time.Duration(n.EverySyncDelay.Swap(0))) // a stop does not wait for probes
			slowedNodes.Delete(n.Cfg.DataDir)
		})
	}
}

func (s *WorldSite) SlowDown(delay time.Duration) {
	s.W.Tracef("%s: every sync takes %v", s.Name, delay)
	for _, n := range s.Nodes {
		n.SlowDown(delay)
	}
}
