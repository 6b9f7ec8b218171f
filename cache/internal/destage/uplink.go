package destage

import "time"

const (
	// minMeasured is how many dirty bytes must be in flight for their delay to say something about
	// the link's rate.
	minMeasured = 1 << 20

	// lagAfter tells a hung or slow upload from a normal one, long before it would time out.
	lagAfter = time.Second

	// If a full object takes slowPut, a volume whose writers are paced uploads objects of
	// 1/shrinkFactor of the size. Collection would merge much smaller ones, over the same link.
	slowPut      = 4 * time.Second
	shrinkFactor = 4
	// shrinkFor is how long objects stay small after a writer was last paced.
	shrinkFor = time.Minute
	// shrinkRetry is how long objects keep their full size after small ones proved no faster.
	shrinkRetry = 5 * time.Minute
)

// uplink measures a volume's uploads, and thus its share of the link. Destager.mu guards it.
type uplink struct {
	departures []departure   // of the objects that are sent and still dirty, in order
	last       time.Duration // from departure until clean, of the latest object
	recovered  time.Time     // when the last failure ended
	paced      time.Time     // of the last Turnaround that returned a measurement

	smallBytes int64         // payload of a small object; 0 if full ones suit the link
	fullPut    time.Duration // of the last full object
	noShrink   time.Time     // until when smallBytes stays 0
}

type departure struct {
	lsn    uint64 // of the last record
	charge int64
	at     time.Time
}

// Turnaround returns how long the link takes for the data in flight, which is the longest that
// a writer would wait for dirty budget. It is 0 if little is in flight, and in an outage. Call it only
// to pace a writer: objects may then be made smaller, so that the budget returns in smaller steps.
func (d *Destager) Turnaround() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	u := &d.uplink
	var charge int64
	for _, p := range u.departures {
		charge += p.charge
	}
	if d.failing || d.stall.active || charge < minMeasured {
		return 0
	}
	u.paced = time.Now()
	return max(u.last, u.oldestAge())
}

// Lagging reports whether uploads fail, or the oldest has been in flight for lagAfter.
func (d *Destager) Lagging() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.failing {
		return true
	}
	return len(d.uplink.departures) > 0 && d.uplink.oldestAge() >= lagAfter
}

func (u *uplink) oldestAge() time.Duration {
	return min(time.Since(u.departures[0].at), time.Since(u.recovered))
}

// depart notes that the upload of an object begins.
func (d *Destager) depart(recs []Record) {
	p := departure{lsn: recs[len(recs)-1].LSN, at: time.Now()}
	for i := range recs {
		p.charge += recs[i].Charge
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.uplink.departures = append(d.uplink.departures, p)
}

// drop notes that the records up to lsn are clean.
func (u *uplink) drop(lsn uint64) {
	for len(u.departures) > 0 && u.departures[0].lsn <= lsn {
		u.last = u.oldestAge()
		u.departures = u.departures[1:]
	}
}

// measurePut sizes later objects from a successful PUT of body bytes.
func (d *Destager) measurePut(recs []Record, body int64, took time.Duration) {
	var payload int64
	for i := range recs {
		payload += int64(recs[i].PayloadBytes)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	switch u, full := &d.uplink, d.env.MaxObjectBytes; {
	case min(payload, body) > full/2:
		u.smallBytes, u.fullPut = 0, took
		if took >= slowPut && time.Now().After(u.noShrink) {
			u.smallBytes = min(full, full/shrinkFactor*max(payload, body)/body)
		}
	case payload <= u.smallBytes/2 || payload > u.smallBytes: // neither full nor small
	case took > u.fullPut*3/4: // the store's latency is the limit, so small objects cost throughput
		u.smallBytes, u.noShrink = 0, time.Now().Add(shrinkRetry)
	case took*shrinkFactor < slowPut/2:
		u.smallBytes = 0
	}
}

// objectBytesLocked returns the most payload for the next object.
func (d *Destager) objectBytesLocked() int64 {
	if u := &d.uplink; u.smallBytes > 0 && time.Since(u.paced) < shrinkFor {
		return u.smallBytes
	}
	return d.env.MaxObjectBytes
}
