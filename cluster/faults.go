package cluster

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	checkTimeout = 5 * time.Second
	// A need is checked every second at first, and every lateCheck after earlyChecks rounds.
	earlyChecks = 8
	lateCheck   = 5 * time.Second
	// contrast is how long a peer must pass a check that this node fails. It covers the end of an
	// outage of all nodes, which they do not notice at the same moment.
	contrast = 3 * time.Second
	// holdOff is how long a node fails a peer's check after its own last failure. It covers a
	// store that fails some of the requests of every node.
	holdOff = 15 * time.Second
)

// Need is something that a node needs to serve volumes, and that every node can check in the same way.
type Need struct {
	Cause Cause  `json:"cause"`           // of the verdict if the node lacks it
	Name  string `json:"name,omitempty"`  // a bucket's URL, a key's ID, or NeedJournal
	Write bool   `json:"write,omitempty"` // the bucket must accept uploads
}

// Needs tells a member about its node's buckets, keys and disks. Calls may be concurrent.
type Needs interface {
	// Suspects returns the needs with which the node has had an error. It must not wait.
	Suspects() []Need
	// Check returns nil if the node has a need now.
	Check(ctx context.Context, n Need) error
	// Affected returns the volumes that depend on a need.
	Affected(n Need) []uuid.UUID
}

// Fault is a need that a node lacks.
type Fault struct {
	Verdict
	Volumes []uuid.UUID `json:"volumes"` // left out unless a peer is better
	Better  []uuid.UUID `json:"better"`  // the peers that pass the same check
}

// faultFinder compares a node's needs with those of its peers. It sends nothing while the node has
// no errors.
type faultFinder struct {
	m     *Member
	needs Needs

	mu       sync.Mutex     // guards what follows
	followed map[Need]Fault // zero while the node passes
	failed   map[Need]time.Time
}

// WatchNeeds adds the node's faults to its reports, and answers the checks of its peers, until the
// member is closed. Call it once.
func (m *Member) WatchNeeds(needs Needs) {
	f := &faultFinder{m: m, needs: needs, followed: map[Need]Fault{}, failed: map[Need]time.Time{}}
	m.faults.Store(f)
	m.Measure(f.report)
}

// report also starts to follow each new suspect.
func (f *faultFinder) report(r *Report) {
	suspects := f.needs.Suspects()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, n := range suspects {
		if _, ok := f.followed[n]; !ok {
			f.followed[n] = Fault{}
			f.m.done.Go(func() { f.follow(n) })
		}
	}
	for _, fault := range f.followed {
		if len(fault.Volumes) == 0 {
			continue
		}
		if len(fault.Better) == 0 {
			fault.Volumes = nil
		}
		r.Faults = append(r.Faults, fault)
	}
}

// follow checks a need on all nodes at once, again and again, until this node has it and has no
// more errors with it.
func (f *faultFinder) follow(n Need) {
	passing := map[uuid.UUID]time.Time{} // since when each peer has passed while this node failed
	for round := 1; ; round++ {
		began := time.Now()
		passed, err := f.checkAll(n)
		maps.DeleteFunc(passing, func(peer uuid.UUID, _ time.Time) bool { return err == nil || !passed[peer] })
		var fault Fault
		if err != nil {
			fault = Fault{Verdict: Verdict{Cause: n.Cause, Reason: err.Error(), Name: n.Name}, Volumes: f.needs.Affected(n)}
			for peer := range passed {
				if passing[peer].IsZero() {
					passing[peer] = began
				}
				if time.Since(passing[peer]) >= contrast {
					fault.Better = append(fault.Better, peer)
				}
			}
		}
		settled := len(fault.Volumes) == 0 && !slices.Contains(f.needs.Suspects(), n)
		f.mu.Lock()
		if f.followed[n] = fault; settled {
			delete(f.followed, n)
		}
		f.mu.Unlock()
		pause := time.Second
		if undecided := len(passing) > len(fault.Better); round >= earlyChecks && !undecided {
			pause = lateCheck
		}
		if settled || backoff.Sleep(f.m.life, pause-time.Since(began)) != nil {
			return
		}
	}
}

// checkAll returns the online peers that pass a check, and this node's own result. A peer of an
// older release never passes.
func (f *faultFinder) checkAll(n Need) (passed map[uuid.UUID]bool, err error) {
	ctx, cancel := context.WithTimeout(f.m.life, checkTimeout)
	defer cancel()
	body, _ := json.Marshal(n) // it has only strings and a boolean
	peers := slices.DeleteFunc(slices.Clone(f.m.State().Leases), func(l *meta.Lease) bool { return l.Expired || l.Node == f.m.node })
	answers := make([]bool, len(peers))
	var asked sync.WaitGroup
	for i, l := range peers {
		asked.Go(func() { _ = f.m.post(ctx, l.Node, "/check", body, &answers[i]) }) // an error leaves false
	}
	err = f.check(ctx, n)
	asked.Wait()
	passed = map[uuid.UUID]bool{}
	for i, l := range peers {
		if answers[i] {
			passed[l.Node] = true
		}
	}
	return passed, err
}

func (f *faultFinder) check(ctx context.Context, n Need) error {
	err := f.needs.Check(ctx, n)
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.failed, func(_ Need, at time.Time) bool { return time.Since(at) >= holdOff })
	if err != nil {
		f.failed[n] = time.Now()
	}
	return err
}

// passes reports whether a need works now, and has failed no check for holdOff.
func (f *faultFinder) passes(ctx context.Context, n Need) bool {
	err := f.check(ctx, n)
	f.mu.Lock()
	defer f.mu.Unlock()
	return err == nil && f.failed[n].IsZero()
}

func (m *Member) answerCheck(w http.ResponseWriter, r *http.Request) {
	var n Need
	if err := json.NewDecoder(io.LimitReader(r.Body, 64<<10)).Decode(&n); err != nil {
		http.Error(w, "invalid check: "+err.Error(), http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), checkTimeout)
	defer cancel()
	f := m.faults.Load()
	reply(w, f != nil && f.passes(ctx, n))
}
