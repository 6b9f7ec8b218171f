package destage

import (
	"context"
	"sync"
	"time"

	"github.com/isergate/isergate/cache/internal/work"
)

// Each upload runs in a lane. A volume has Options.Parallel lanes of its own, and borrows more from
// its bucket while it is behind. The bucket's throughput decides how many, because a volume's own
// would also grow by taking a shared link from its neighbours.

// measuredFraction is the least part of a full object whose upload says something about throughput.
const measuredFraction = 2 * shrinkFactor

// Lanes is what the uploads to one bucket share. Safe for concurrent use.
type Lanes struct {
	builders *Builders // of the volumes' own lanes
	spares   int       // the size of spare
	requests int       // no lane is lent while so many uploads are in flight

	mu     sync.Mutex // guards the rest; no other lock is taken under it
	search widthSearch
	round  *round
	lent   int
	spare  *Builders // of the lent lanes; nil while they are not needed

	inFlight int       // measured uploads
	overlap  float64   // the integral of inFlight over seconds
	counted  time.Time // the end of that integral
}

// NewLanes returns the lanes of a bucket that runs so many requests at a time. The volumes' own lanes
// share the builders, and the lent ones the spares.
func (n *Node) NewLanes(builders, spares, requests int) *Lanes {
	least := n.opt.Parallel
	return &Lanes{
		builders: NewBuilders(builders), spares: spares, requests: requests * 3 / 4, round: &round{width: least},
		search: widthSearch{least: least, most: min(max(least, n.opt.MaxParallel), least+spares), width: least},
	}
}

// lane is the place of one upload.
type lane struct {
	builders *Builders
	borrowed bool
	round    *round // in which it began
	bytes    int64  // of payload; 0 if the upload is not measured
	began    time.Time
	overlap  float64 // Lanes.overlap at that time
}

// width returns how many uploads a volume that is behind may run, and how many lanes are lent.
func (l *Lanes) width() (width, lent int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.search.width, l.lent
}

// enter begins an upload in a volume's own lane.
func (l *Lanes) enter(bytes int64) *lane {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.beginLocked(&lane{builders: l.builders, bytes: bytes})
}

// borrow begins an upload of a volume that has borrowed so many lanes already, or returns nil.
func (l *Lanes) borrow(bytes int64, borrowed int) *lane {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.search.least+borrowed >= l.search.width || max(l.inFlight, l.search.least+l.lent) >= l.requests {
		l.round.limited = true
		return nil
	}
	if l.spare == nil {
		l.spare = NewBuilders(l.spares)
	}
	l.lent++
	return l.beginLocked(&lane{builders: l.spare, borrowed: true, bytes: bytes})
}

func (l *Lanes) beginLocked(a *lane) *lane {
	if a.round = l.round; a.bytes > 0 {
		l.countLocked(1)
		a.began, a.overlap = l.counted, l.overlap
	}
	return a
}

func (l *Lanes) countLocked(change int) {
	now := time.Now()
	l.overlap += float64(l.inFlight) * now.Sub(l.counted).Seconds()
	l.inFlight, l.counted = l.inFlight+change, now
}

// leave ends an upload. With more, its volume is about to begin another.
func (l *Lanes) leave(a *lane, stored, more bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if a.borrowed {
		l.lent--
	}
	if a.bytes > 0 {
		l.countLocked(-1)
	}
	if r := l.round; a.bytes > 0 && stored && a.round == r {
		r.uploads++
		r.bytes += float64(a.bytes)
		r.seconds += l.counted.Sub(a.began).Seconds()
		r.overlap += l.overlap - a.overlap
		if r.complete() {
			l.search.observe(l.counted, *r)
			l.round = &round{width: l.search.width}
		}
	}
	needed := l.search.width > l.search.least && (more || l.inFlight > 0)
	if l.lent == 0 && !needed {
		l.spare = nil
	}
}

// fail reports a failed attempt. Uploads that began together count once.
func (l *Lanes) fail(a *lane) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if a.round.width <= l.search.width {
		l.search.fail(time.Now())
	}
	l.round = &round{width: l.search.width}
}

// volumeLanes counts the lanes that one run of a volume's loop holds.
type volumeLanes struct {
	d     *Destager
	freed work.Signal

	mu            sync.Mutex // guards the rest; taken before Lanes.mu
	own, borrowed int
}

// take waits for a lane for an object's records. It returns nil if ctx ends.
func (v *volumeLanes) take(ctx context.Context, recs []Record) *lane {
	var bytes int64
	for i := range recs {
		bytes += int64(recs[i].PayloadBytes)
	}
	if e := recs[0].Effect; e != nil && e.Relocation != nil {
		bytes = int64(len(e.Relocation.Data))
	}
	if bytes < v.d.env.MaxObjectBytes/measuredFraction {
		bytes = 0
	}
	for {
		if a := v.tryTake(bytes, v.d.behind()); a != nil {
			return a
		}
		select {
		case <-v.freed:
		case <-ctx.Done():
			return nil
		}
	}
}

func (v *volumeLanes) tryTake(bytes int64, behind bool) (a *lane) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.own < v.d.node.opt.Parallel {
		v.own++
		return v.d.lanes.enter(bytes)
	}
	if behind {
		if a = v.d.lanes.borrow(bytes, v.borrowed); a != nil {
			v.borrowed++
		}
	}
	return a
}

// give returns the lane of an upload that has ended.
func (v *volumeLanes) give(a *lane, stored bool) {
	v.d.lanes.leave(a, stored, stored && v.d.behind())
	v.mu.Lock()
	defer v.mu.Unlock()
	if a.borrowed {
		v.borrowed--
	} else {
		v.own--
	}
	v.freed.Raise()
}

// behind reports whether a full object waits, for another reason than an outage or the upload limit.
func (d *Destager) behind() bool {
	limited := d.env.Pacer.Busy()
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.fullLocked() && !d.failing && !limited
}
