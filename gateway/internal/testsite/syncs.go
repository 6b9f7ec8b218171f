package testsite

import (
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/internal/simsync"
)

// slowedNodes has each *SimNode whose real files sync slowly, by its data directory.
var slowedNodes sync.Map

func init() {
	simsync.Done = func(path string) {
		for ; path != filepath.Dir(path); path = filepath.Dir(path) {
			if n, ok := slowedNodes.Load(path); ok {
				n.(*SimNode).awaitSync()
				return
			}
		}
	}
}

func (n *SimNode) awaitSync() {
	time.Sleep(time.Duration(n.EverySyncDelay.Load()))
	sleepUntil(&n.stallEnd)
}

func sleepUntil(end *atomic.Int64) { time.Sleep(time.Until(time.Unix(0, end.Load()))) }

// Stall holds back every sync of the node until a time has passed. It returns at once.
func (n *SimNode) Stall(length time.Duration) {
	n.SlowDown(time.Duration(n.EverySyncDelay.Load())) // registers its real files
	n.stallEnd.Store(time.Now().Add(length).UnixNano())
}

// Pause holds back the node's syncs, bucket requests and all its connections for a time, and then
// returns. Goroutines cannot be stopped, so unlike after SIGSTOP its timers still fire.
func (n *SimNode) Pause(length time.Duration) {
	n.Stall(length)
	n.pauseEnd.Store(n.stallEnd.Load())
	n.Net.Suspend(true)
	time.Sleep(length)
	n.Net.Suspend(false)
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
