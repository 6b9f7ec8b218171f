package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/cluster/meta"
)

// Pace is how long one disk sync takes in a cluster. Every timeout that waits for a disk is derived
// from it: each method returns the usual timeout, or a longer one if the pace requires that.
type Pace time.Duration

// Timeouts in syncs. DESIGN.md derives them, under "Slow disks".
const (
	syncsPerAppend = 2 // bbolt syncs the data, and then the page that points to it
	writeSyncs     = 8
	commitSyncs    = 12
	leaseSyncs     = 2 * commitSyncs

	// maxPace is the pace at which a lease has the greatest length that the state accepts.
	maxPace = meta.MaxLease / leaseSyncs
)

// Write bounds a write on one node, which may wait for earlier ones.
func (p Pace) Write(usual time.Duration) time.Duration { return p.atLeast(usual, writeSyncs) }

// Commit bounds an election, or the decision of one command.
func (p Pace) Commit(usual time.Duration) time.Duration { return p.atLeast(usual, commitSyncs) }

// Lease returns the length of a lease, which must outlast its own renewal and the next one.
func (p Pace) Lease(usual time.Duration) time.Duration { return p.atLeast(usual, leaseSyncs) }

func (p Pace) atLeast(usual, syncs time.Duration) time.Duration {
	return max(usual, syncs*min(time.Duration(p), maxPace))
}

// Pace returns the time within which a majority of the reachable voters sync. One slow or stalled
// disk therefore does not raise it while the cluster can do without that node. It is 0 while all
// disks are fast.
func (m *Member) Pace() Pace { return Pace(m.pace.site.Load()) }

// leasePace is Pace without stalls. A timeout may rise at once, because it falls again with the pace,
// but nobody can take a long lease back from a node that has died.
func (m *Member) leasePace() Pace { return Pace(m.pace.steady.Load()) }

// commitPace is Pace, or that of the leader's log if it is slower: each entry passes that disk. It
// lengthens the wait for a command, but no lease.
func (m *Member) commitPace() Pace { return max(m.Pace(), Pace(m.pace.leader.Load())) }

// WithCommitTimeout is context.WithTimeout for a command. The timeout follows the pace, also if
// that rises during the wait.
func (m *Member) WithCommitTimeout(ctx context.Context, usual time.Duration) (context.Context, context.CancelFunc) {
	return m.withPacedTimeout(ctx, usual, commitSyncs)
}

// WithUpdateTimeout is WithCommitTimeout for Update, which waits three times: for the current state,
// for the decision, and until this node has applied it.
func (m *Member) WithUpdateTimeout(ctx context.Context, usual time.Duration) (context.Context, context.CancelFunc) {
	return m.withPacedTimeout(ctx, usual, 3*commitSyncs)
}

func (m *Member) withPacedTimeout(ctx context.Context, usual, syncs time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	began := time.Now()
	go func() {
		for left := usual; left > 0; left = m.commitPace().atLeast(usual, syncs) - time.Since(began) {
			select {
			case <-ctx.Done():
				return
			case <-time.After(min(left, usual)):
			}
		}
		cancel(context.DeadlineExceeded)
	}()
	return ctx, func() { cancel(nil) }
}

// paceTracker holds the sync times of this node and its peers.
type paceTracker struct {
	log, journal syncMeter
	site, leader atomic.Int64 // see Member.Pace and Member.commitPace
	steady       atomic.Int64 // see Member.leasePace
	probing      atomic.Bool  // the log's disk is being probed

	mu      sync.Mutex // guards what follows
	peers   map[uuid.UUID]peerPace
	alarmed time.Time // when a disk of any node was last known to be slow
}

type peerPace struct {
	paceMessage
	heard  time.Time // when it last told its figures, or this node began to wait for them
	asking bool
}

// paceMessage has a node's sync times. It is both the request and the reply of /pace.
type paceMessage struct {
	Log     time.Duration `json:"log_ns"`
	Journal time.Duration `json:"journal_ns"`
	// Stall is the part of the slower figure that is due to stalls. Older releases send none, so
	// their whole figure counts as steady.
	Stall time.Duration `json:"stall_ns,omitempty"`
}

func (p paceMessage) slowest() time.Duration { return max(p.Log, p.Journal) }

func (p paceMessage) steady() time.Duration { return p.slowest() - p.Stall }

func (t *paceTracker) own() paceMessage {
	p := paceMessage{Log: t.log.estimate(), Journal: t.journal.estimate()}
	p.Stall = max(0, p.slowest()-max(t.log.steady(), t.journal.steady()))
	return p
}

// slowSync is the sync time from which nodes compare their disks. It fills the shortest timeout.
func (o *Options) slowSync() time.Duration { return o.Heartbeat / commitSyncs }

// keepPace maintains the pace, and runs the failure detector. Nodes exchange their sync times only
// while one of them is slow, and need neither a leader nor a disk for that.
func (m *Member) keepPace() {
	tick := time.NewTicker(m.opt.tick())
	defer tick.Stop()
	for peers := (contacts{}); ; {
		m.detect(peers)
		if m.updatePace() || m.Lease().From.IsZero() { // the first election needs a figure too
			m.probeLog()
		}
		if m.hasSurplus() {
			m.renewSoon()
		}
		if m.needsExtension() && !m.extensions.asking.Swap(true) {
			m.done.Go(func() {
				defer m.extensions.asking.Store(false)
				m.opt.Logger.Debug("extending the lease outside the log", "err", m.extendLease())
			})
		}
		select {
		case <-m.life.Done():
			return
		case <-tick.C:
		}
	}
}

// updatePace derives the pace from the latest answers, and asks again. It reports whether any node
// is slow.
func (m *Member) updatePace() (alarmed bool) {
	t, own, servers := &m.pace, m.pace.own(), m.servers()
	leader, _ := m.leader()
	t.mu.Lock()
	defer t.mu.Unlock()
	m.notePaceLocked(m.node, own)
	if time.Since(t.alarmed) > m.opt.Heartbeat {
		t.site.Store(0)
		t.steady.Store(0)
		t.leader.Store(0)
		maps.DeleteFunc(t.peers, func(_ uuid.UUID, p peerPace) bool { return !p.asking })
		return false
	}
	var reachable, steady []time.Duration
	voters := 0
	for _, s := range servers {
		node := nodeOf(s)
		p, known := t.peers[node]
		if !known {
			p.heard = time.Now()
		}
		if s.Suffrage == raft.Voter {
			voters++
			if m.paceIsCurrent(p) {
				reachable, steady = append(reachable, p.slowest()), append(steady, p.steady())
			}
		}
		if node != m.node && !p.asking {
			p.asking = true
			t.peers[node] = p
			m.done.Go(func() { m.askPace(node, own) })
		}
	}
	if len(servers) > 0 { // otherwise Raft is restarting, and the last pace stays
		t.site.Store(int64(majoritySync(reachable, voters)))
		t.steady.Store(int64(majoritySync(steady, voters)))
		p := t.peers[leader]
		if !m.paceIsCurrent(p) {
			p.Log = 0
		}
		t.leader.Store(int64(p.Log))
	}
	return true
}

// paceIsCurrent reports whether a peer has answered one of the last few questions.
func (m *Member) paceIsCurrent(p peerPace) bool { return time.Since(p.heard) < m.opt.Heartbeat }

// majoritySync returns the time within which a majority of the voters sync, or all reachable ones
// if they are fewer.
func majoritySync(reachable []time.Duration, voters int) time.Duration {
	if len(reachable) == 0 {
		return 0
	}
	slices.Sort(reachable)
	return reachable[min(voters/2, len(reachable)-1)]
}

func (m *Member) notePaceLocked(node uuid.UUID, syncs paceMessage) {
	t := &m.pace
	t.peers[node] = peerPace{paceMessage: syncs, heard: time.Now(), asking: t.peers[node].asking}
	if syncs.slowest() > m.opt.slowSync() {
		t.alarmed = time.Now()
	}
}

// askPace exchanges sync times with a peer. An older release refuses the call, and counts as fast.
func (m *Member) askPace(node uuid.UUID, own paceMessage) {
	var answer paceMessage
	body, err := json.Marshal(own)
	if err == nil {
		err = m.poll(node, "/pace", body, &answer)
	}
	m.pace.mu.Lock()
	defer m.pace.mu.Unlock()
	p := m.pace.peers[node]
	p.asking = false
	m.pace.peers[node] = p
	if err == nil || errors.As(err, new(statusError)) {
		m.notePaceLocked(node, answer)
	}
}

func (m *Member) hearPace(w http.ResponseWriter, r *http.Request) {
	var told paceMessage
	if err := json.NewDecoder(io.LimitReader(r.Body, 1024)).Decode(&told); err != nil {
		http.Error(w, "invalid sync time: "+err.Error(), http.StatusBadRequest)
		return
	}
	m.pace.mu.Lock()
	m.notePaceLocked(peer(r), told)
	m.pace.mu.Unlock()
	m.probeLog()
	reply(w, m.pace.own())
}

// probeLog syncs a scratch file beside the Raft log, unless the log itself has just been written.
// Followers write nothing while the leader waits for its disk, and could not tell whether theirs
// are slow too. Close does not wait for the probe, because the disk may hang.
func (m *Member) probeLog() {
	t := &m.pace
	if m.life.Err() != nil || !t.log.idleFor(m.opt.Heartbeat/2) || t.probing.Swap(true) {
		return
	}
	path := filepath.Join(serverDir(m.opt.Dir, m.identity().Server), "probe")
	go func() {
		defer t.probing.Store(false)
		_ = t.log.measure(1, func() error { return syncScratch(path) }) // the log reports a failed disk
	}()
}

func syncScratch(path string) error {
	f, err := vfs.OS().OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt([]byte{0}, 0); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// servers returns the latest Raft configuration, or nil while Raft does not run.
func (m *Member) servers() []raft.Server {
	if e := m.engine.Load(); e != nil {
		return e.raft.GetConfiguration().Configuration().Servers
	}
	return nil
}

// nodeOf returns the node of a Raft server, or zero if its address is invalid.
func nodeOf(s raft.Server) uuid.UUID {
	node, _ := uuid.Parse(string(s.Address))
	return node
}
