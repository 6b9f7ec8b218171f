package cluster

import (
	"cmp"
	"io"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/cluster/meta"
)

// On probeProtocol a peer answers each probeBytes with one byte. The contents mean nothing. A probe
// is probeBurst of those at once, which fills a jumbo frame.
const (
	probeProtocol = "probe-1"
	probeBytes    = 4096
	probeBurst    = 3
	probeInterval = time.Second
	probeWindow   = 16 // samples
	echoTimeout   = 10 * time.Second

	// TCP repairs most losses at once, but not that of an exchange's last packet. Short probes
	// follow each full one, so that such losses show within a minute.
	shortProbes = 7
)

// Latency is how fast a node's disk and links have been recently. All nodes run the same probes, so
// their figures are comparable whatever volumes they hold.
type Latency struct {
	Sync       Quartiles               `json:"sync,omitzero"`       // on the journal's disk
	Read       Quartiles               `json:"read,omitzero"`       // on the slower of the journal's and the read cache's disks; zero from older releases
	Links      map[uuid.UUID]Quartiles `json:"links,omitempty"`     // round trip to each peer
	Scheduling Quartiles               `json:"scheduling,omitzero"` // how late timers fire, for lack of CPU
	DiskRate   int64                   `json:"disk_rate,omitempty"` // bytes per second, read and written
	// Narrow says for how long the link to each peer has passed only small packets.
	Narrow map[uuid.UUID]time.Duration `json:"narrow_ns,omitempty"`
}

// Quartiles are the lower and upper quartile of recent samples. Both are 0 until there are enough.
type Quartiles struct {
	Low  time.Duration `json:"low_ns"`
	High time.Duration `json:"high_ns"`
}

// window holds the latest samples.
type window []time.Duration

func (w window) with(d time.Duration) window {
	return append(w[max(0, len(w)+1-probeWindow):], max(d, 1))
}

func (w window) quartiles() Quartiles {
	if len(w) < probeWindow {
		return Quartiles{}
	}
	sorted := slices.Sorted(slices.Values(w))
	return Quartiles{sorted[probeWindow/4-1], sorted[probeWindow-probeWindow/4]}
}

// Prober measures a member's disk and links. Its methods may be called concurrently.
type Prober struct {
	m      *Member
	stream *link.Stream
	began  time.Time

	mu                sync.Mutex // guards what follows
	syncs, scheduling window
	reads             window
	links             map[uuid.UUID]window
	narrow            map[uuid.UUID]time.Time // since when
	diskRate          int64
	late              []time.Duration // of timers since the last sample of scheduling

	syncStalls, schedulingStalls stallLog
	linkStalls                   map[uuid.UUID]*stallLog
}

// Probe measures latency for the member's reports until it is closed. syncDisk writes and syncs one
// block on the journal's disk. Close does not wait for that call, because the disk may hang.
func (m *Member) Probe(syncDisk func() (time.Duration, error)) (*Prober, error) {
	stream, err := m.Stream(probeProtocol)
	if err != nil {
		return nil, err
	}
	stream.UseSegments(link.FullSegments)
	p := &Prober{m: m, stream: stream, links: map[uuid.UUID]window{}, narrow: map[uuid.UUID]time.Time{}}
	p.began, p.linkStalls = time.Now(), map[uuid.UUID]*stallLog{}
	m.Measure(func(r *Report) { r.Latency, r.Stalls = p.Latency(), p.stalls() })
	m.done.Go(p.serve)
	m.done.Go(p.run)
	m.done.Go(p.probeCPU)
	go p.probeDisk(syncDisk)
	return p, nil
}

// Latency returns the current figures.
func (p *Prober) Latency() Latency {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := Latency{Sync: p.syncs.quartiles(), Read: p.reads.quartiles(), Scheduling: p.scheduling.quartiles(), DiskRate: p.diskRate, Links: map[uuid.UUID]Quartiles{}}
	for peer, w := range p.links {
		if q := w.quartiles(); q.Low > 0 {
			l.Links[peer] = q
		}
	}
	l.Narrow = map[uuid.UUID]time.Duration{}
	for peer, since := range p.narrow {
		l.Narrow[peer] = time.Since(since)
	}
	return l
}

func (p *Prober) stalls() *Stalls {
	now := time.Now()
	s := &Stalls{Watched: now.Sub(p.began), Links: map[uuid.UUID][]Stall{}}
	// The time before the first lease is a start, not a stall.
	s.Lease = slices.DeleteFunc(p.m.recentLapses(now), func(l Stall) bool { return l.Began >= s.Watched })
	p.mu.Lock()
	defer p.mu.Unlock()
	s.Sync, s.Scheduling = p.syncStalls.recent(now), p.schedulingStalls.recent(now)
	for peer, l := range p.linkStalls {
		s.Links[peer] = l.recent(now)
	}
	return s
}

func (p *Prober) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// ticks yields, once per interval until the member is closed, how late the tick is.
func (p *Prober) ticks(yield func(late time.Duration) bool) {
	tick := time.NewTicker(probeInterval)
	defer tick.Stop()
	for {
		select {
		case <-p.m.life.Done():
			return
		case due := <-tick.C:
			if p.m.life.Err() != nil || !yield(time.Since(due)) {
				return
			}
		}
	}
}

// run measures how busy the process is, and starts the probes of new peers.
func (p *Prober) run() {
	probed, before := map[uuid.UUID]bool{p.m.node: true}, diskBytes()
	for late := range p.ticks {
		moved := diskBytes() - before
		before += moved
		p.locked(func() {
			p.scheduling, p.late = p.scheduling.with(mean(append(p.late, late))), nil
			p.diskRate += (moved - p.diskRate) / (probeWindow / 2)
		})
		for _, n := range p.m.State().Nodes {
			if !probed[n.ID] {
				probed[n.ID] = true
				p.m.done.Go(func() { p.probeLink(n.ID) })
			}
		}
	}
}

// probeCPU notes how late timers fire. Their lengths vary, because a CPU quota runs the process in
// periods, and a regular timer would always meet the same part of one.
func (p *Prober) probeCPU() {
	for i := 0; ; i = (i + 37) % 100 {
		pause := time.Duration(150+i) * time.Millisecond
		due := time.Now().Add(pause)
		select {
		case <-p.m.life.Done():
			return
		case <-time.After(pause):
		}
		now := time.Now()
		p.locked(func() {
			p.late = append(p.late, now.Sub(due))
			p.schedulingStalls.sample(now, now.Sub(due))
		})
	}
}

func mean(values []time.Duration) (sum time.Duration) {
	for _, d := range values {
		sum += d
	}
	return sum / time.Duration(len(values))
}

// diskBytes returns how much the process has read from and written to disks.
func diskBytes() int64 {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // fails only for invalid arguments
	return int64(u.Inblock+u.Oublock) * 512
}

func (p *Prober) probeDisk(syncDisk func() (time.Duration, error)) {
	for range p.ticks {
		var took time.Duration
		err := p.m.pace.journal.measure(1, func() (err error) {
			took, err = syncDisk()
			return err
		})
		p.locked(func() {
			p.syncStalls.sample(time.Now(), took)
			if p.syncs = p.syncs.with(took); err != nil {
				p.syncs = nil // the journal reports a disk that is full or has failed
			}
		})
	}
}

// ProbeReads adds the time of reads to the reports. readDisk reads one block around the page cache.
// Call it once. Close does not wait for readDisk, because the disk may hang.
func (p *Prober) ProbeReads(readDisk func() (time.Duration, error)) {
	go func() {
		for range p.ticks {
			// A failure is no sample: one bad sector says nothing about speed, and the engine reports those that matter.
			if took, err := readDisk(); err == nil {
				p.locked(func() { p.reads = p.reads.with(took) })
			}
		}
	}()
}

func (p *Prober) probeLink(peer uuid.UUID) {
	l := linkProbe{m: p.m, stream: p.stream, peer: peer, buf: make([]byte, probeBurst*probeBytes)}
	defer func() { abort(l.conn) }()
	for range p.ticks {
		s := p.m.State()
		n, lease := s.Node(peer), s.Lease(peer)
		if n == nil || n.State == meta.Gone {
			p.forget(peer)
			p.locked(func() { delete(p.linkStalls, peer) })
			return
		}
		online := lease != nil && !lease.Expired
		// An open connection is probed to its end, because its silence tells about the others.
		idle := l.conn == nil && !online
		if n.Knows < meta.LevelFormat5 || idle {
			p.forget(peer)
			continue
		}
		began := time.Now()
		took, err := p.roundTrip(&l, probeBurst)
		switch {
		case err == nil:
			p.locked(func() {
				p.links[peer] = p.links[peer].with(took)
				delete(p.narrow, peer)
			})
		case p.m.endpoint.Narrowed(peer):
			p.locked(func() {
				delete(p.links, peer)
				p.narrow[peer] = cmp.Or(p.narrow[peer], time.Now())
			})
		default:
			p.forget(peer)
		}
		for i := 0; i < shortProbes && err == nil && time.Since(began) < stallFloor; i++ {
			_, err = p.roundTrip(&l, 1)
		}
	}
}

// roundTrip probes a link once, and records a stall. A failure is one, however soon it comes.
func (p *Prober) roundTrip(l *linkProbe, blocks int) (took time.Duration, err error) {
	began, connected := time.Now(), l.conn != nil
	took, err = l.roundTrip(blocks)
	now := time.Now()
	waited := now.Sub(began)
	switch {
	case err != nil:
		waited = max(waited, probeInterval)
	case !connected: // a handshake takes several round trips
		waited = max(took, waited-stallFloor)
	}
	p.locked(func() {
		if p.linkStalls[l.peer] == nil {
			p.linkStalls[l.peer] = new(stallLog)
		}
		p.linkStalls[l.peer].sample(now, waited)
	})
	return took, err
}

func (p *Prober) forget(peer uuid.UUID) {
	p.locked(func() {
		delete(p.links, peer)
		delete(p.narrow, peer)
	})
}

func (p *Prober) serve() {
	for {
		c, err := p.stream.Accept()
		if err != nil {
			return
		}
		p.m.done.Go(func() { answerProbes(c) })
	}
}

func answerProbes(c net.Conn) {
	defer c.Close()
	for buf := make([]byte, probeBytes); c.SetDeadline(time.Now().Add(echoTimeout)) == nil; {
		if _, err := io.ReadFull(c, buf); err != nil {
			return
		}
		if _, err := c.Write(buf[:1]); err != nil {
			return
		}
	}
}
