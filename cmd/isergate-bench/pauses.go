package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/gateway/api"
)

// fault is what happens to one node of a cluster.
type fault struct {
	signal          syscall.Signal
	leader, restart bool
}

// faults has the fault of each workload with the mode pause.
var faults = map[string]fault{
	"pause-frozen":        {signal: syscall.SIGSTOP},
	"pause-frozen-leader": {signal: syscall.SIGSTOP, leader: true},
	"pause-killed":        {signal: syscall.SIGKILL},
	"pause-killed-leader": {signal: syscall.SIGKILL, leader: true},
	"pause-restarted":     {signal: syscall.SIGKILL, restart: true},
}

const (
	hostInterval = 4 * time.Millisecond // between the writes of a host
	// Hosts continue for so long after the last has resumed, in case there is a second pause.
	afterPause = time.Second
)

// measurePause adds a sample of the longest pauses after a fault. One host for each node writes to a
// volume of that node. The victim's host uses a path through the next node.
func (s *site) measurePause(ctx context.Context, x cell) error {
	f := faults[x.workload.key]
	if err := errors.Join(s.place(ctx), s.prepare(ctx, job{})); err != nil {
		return err
	}
	fill, err := s.lowestFill(ctx)
	if err != nil {
		return err
	}
	victim, err := s.leader(ctx)
	if err != nil {
		return err
	}
	if !f.leader {
		victim = (victim + 1) % len(s.nodes)
	}
	hosts := make([]host, len(s.nodes))
	writing, stop := context.WithCancel(ctx)
	group, writing := errgroup.WithContext(writing)
	for n := range hosts {
		p := path{s.portals[n], firstSmallLUN + n}
		if n == victim {
			p.portal = s.portals[(n+1)%len(s.nodes)]
		}
		group.Go(func() error { return hosts[n].write(writing, p) })
	}
	g := s.nodes[victim]
	err = f.inject(writing, g, hosts)
	stop()
	if err := errors.Join(group.Wait(), err); err != nil {
		return err
	}
	m := Sample{Max: micros(hosts[victim].longest), CacheFill: fill, LeaseSeconds: g.lease.Seconds()}
	for n := range hosts {
		if m.Operations += hosts[n].writes.Load(); n != victim {
			m.OthersMax = max(m.OthersMax, micros(hosts[n].longest))
		}
	}
	s.report.add(x.workload, x.target.name, m)
	s.say("%-34s %-16s its volume %s, the others %s, lease %v", x.workload.name, x.target.name, seconds(m.Max), seconds(m.OthersMax), g.lease)
	if err = s.save(); err == nil && !f.restart {
		err = g.restart(ctx)
	}
	s.processes[victim] = g.process
	return err
}

// inject applies the fault while the hosts write, and returns once all of them write again.
func (f fault) inject(ctx context.Context, victim *gateway, hosts []host) error {
	// The random delay keeps the fault from meeting the same phase of the lease each time.
	if err := awaitWrites(ctx, hosts, rand.N(victim.lease)); err != nil {
		return err
	}
	err := victim.process.cmd.Process.Signal(f.signal)
	if err == nil && f.restart {
		err = victim.restart(ctx)
	}
	if err == nil {
		err = awaitWrites(ctx, hosts, 100*time.Millisecond) // signals are asynchronous
	}
	if err == nil {
		err = awaitWrites(ctx, hosts, afterPause)
	}
	return err
}

// awaitWrites waits for delay, and then until each host has begun and finished a write.
func awaitWrites(ctx context.Context, hosts []host, delay time.Duration) error {
	time.Sleep(delay)
	for n := range hosts {
		want := hosts[n].writes.Load() + 2
		if err := poll(ctx, stopPatience, func() (bool, error) { return hosts[n].writes.Load() >= want, nil }); err != nil {
			return fmt.Errorf("the volume of node %d takes no writes: %w", n+1, err)
		}
	}
	return nil
}

// host is a lone writer that retries failed commands.
type host struct {
	writes  atomic.Uint64
	longest time.Duration // between two acknowledgements; valid once write has returned
}

// write runs until ctx ends.
func (h *host) write(ctx context.Context, p path) error {
	opened, err := job{}.open(ctx, p)
	if err != nil {
		return err
	}
	defer opened.Close()
	block := slices.Repeat([]byte{1}, 8<<10)
	for last := time.Now(); ctx.Err() == nil; time.Sleep(hostInterval) {
		if opened.Unit.Write(ctx, 0, block, false) != nil {
			continue
		}
		if h.writes.Add(1) > 1 {
			h.longest = max(h.longest, time.Since(last))
		}
		last = time.Now()
	}
	return nil
}

// leader returns the index of the node that leads the cluster.
func (s *site) leader(ctx context.Context) (n int, err error) {
	err = poll(ctx, stopPatience, func() (bool, error) {
		n = slices.IndexFunc(s.nodes, func(g *gateway) bool {
			c, err := g.client.Cluster(ctx)
			return err == nil && slices.ContainsFunc(c.Nodes, func(n api.ClusterNode) bool { return n.Self && n.Leader })
		})
		return n >= 0, nil
	})
	return n, err
}

func (r *Report) pauseTable() table {
	t := table{{"Event", "Lease", "The node's volume", "Other nodes' volumes"}}
	for _, v := range []struct{ target, suffix string }{{owner, ""}, {releaseOwner, ", last release"}} {
		for w, s := range r.pauses(v.target) {
			m := s.Median
			t = append(t, []string{w.name + v.suffix, fmt.Sprint(m.LeaseSeconds, " s"), seconds(m.Max), seconds(m.OthersMax)})
		}
	}
	return t
}

func seconds(us float64) string { return fmt.Sprintf("%.2f s", us/1e6) }
