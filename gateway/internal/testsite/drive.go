package testsite

import (
	"bytes"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/simsync"
)

// driveFaults are the faults of a node's drive. They outlast restarts, until MendDrive or Wipe.
type driveFaults struct {
	dead      atomic.Bool
	raftLog   atomic.Bool
	readDelay atomic.Int64 // nanoseconds

	longestRead atomic.Int64 // the highest that readDelay has been
}

func init() {
	simsync.Fault = func(path string) error {
		for ; path != filepath.Dir(path); path = filepath.Dir(path) {
			if n, ok := slowedNodes.Load(path); ok && n.(*SimNode).drive.raftLog.Load() {
				return syscall.EIO
			}
		}
		return nil
	}
}

// BreakSectors makes the blocks of 4 KiB unreadable that match, in the journal, the read cache and
// the engine's other files, and returns their number. A block that is overwritten is readable again.
// The node may still have their data in memory.
func (n *SimNode) BreakSectors(match func(file string, data []byte) bool) int {
	blocks := n.Disk.MakeUnreadable(match)
	n.Site.W.Tracef("%s has %d more unreadable blocks", n.Name, blocks)
	return blocks
}

// BreakSectorsWith is BreakSectors for the blocks that contain some bytes.
func (n *SimNode) BreakSectorsWith(data []byte) int {
	return n.BreakSectors(func(_ string, block []byte) bool { return bytes.Contains(block, data) })
}

// BreakMaps makes the stored pages of all maps unreadable, each until it is written again.
func (n *SimNode) BreakMaps() {
	n.Site.W.Tracef("%s cannot read its maps", n.Name)
	n.Maps.MakeUnreadable()
}

// BreakRaftLog fails the updates of the Raft log, which read its pages. The node then leaves the
// cluster until MendDrive and a restart.
func (n *SimNode) BreakRaftLog() {
	n.Site.W.Tracef("%s cannot use its Raft log", n.Name)
	n.SlowDown(time.Duration(n.EverySyncDelay.Load())) // registers its real files
	n.drive.raftLog.Store(true)
}

// KillDrive fails all I/O of the engine's files, and the updates of the maps and the Raft log. The
// process lives on. To bring the node back, call MendDrive and restart it, or wipe it.
func (n *SimNode) KillDrive() {
	n.Site.W.Tracef("the drive of %s dies", n.Name)
	n.drive.dead.Store(true)
	n.BreakRaftLog()
}

// SlowReads adds a delay to each read of the journal, the read cache and the probes of their disks.
func (n *SimNode) SlowReads(delay time.Duration) {
	n.Site.W.Tracef("%s: every read takes %v", n.Name, delay)
	n.drive.readDelay.Store(int64(delay))
	n.drive.longestRead.Store(max(n.drive.longestRead.Load(), int64(delay)))
}

// MendDrive ends all faults of this file. The drive has lost no data.
func (n *SimNode) MendDrive() {
	n.drive.dead.Store(false)
	n.drive.raftLog.Store(false)
	n.drive.readDelay.Store(0)
	n.Disk.MakeReadable()
	n.Maps.MakeReadable()
}

func (n *SimNode) failIfDead(op vfs.Op, _ string, _ int64, _ int) error {
	if n.drive.dead.Load() && op != vfs.OpClose {
		return syscall.EIO
	}
	return nil
}

// delayRead leaves out the indexes, which are read with a mutex held. That would stop the clock.
func (n *SimNode) delayRead(op vfs.Op, name string, _ int64, _ int) error {
	delay := time.Duration(n.drive.readDelay.Load())
	if delay == 0 || op != vfs.OpRead {
		return nil
	}
	if filepath.Base(filepath.Dir(name)) == "journal" || filepath.Base(name) == "readcache" || strings.HasSuffix(name, ".probe") {
		time.Sleep(delay)
	}
	return nil
}

// StopAndEmptyReadCaches makes the site's next start read all uploaded data from its buckets.
func (s *WorldSite) StopAndEmptyReadCaches() {
	NoError(s.W.T, s.Stop())
	for _, n := range s.Nodes {
		_ = n.Disk.Remove(filepath.Join(n.Cfg.DataDir, "readcache")) // a witness has none
	}
}
