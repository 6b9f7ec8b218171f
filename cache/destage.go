package cache

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Destage brings a volume's journaled records to its bucket, in LSN order: it cuts the
// queue into objects, puts several at once, and lets the watermark follow in order.

// pending is a record that is durable in the journal and not yet known to be in the bucket.
type pending struct {
	rec    journal.Record
	loc    journal.Location
	charge int64 // bytes of the dirty budget
	at     time.Time
	note   *note
}

// destager is the queue and its state. The queue holds consecutive LSNs.
type destager struct {
	mu     sync.Mutex
	queue  pendings // guarded by mu; the first sent are on their way
	sent   int      // guarded by mu
	unsent int64    // guarded by mu: payload bytes of the others
	urgent LSN      // guarded by mu: someone waits for this LSN
	hello  bool     // guarded by mu: open the epoch in the bucket even with nothing to send

	// Of a volume that several nodes hold, guarded by mu.
	flying    []flyer  // handed to the journal and perhaps not synced, in order
	committed LSN      // only what is committed is destaged
	starved   bool     // the loop waits for more of that
	stored    LSN      // the owner says that the bucket has everything up to here
	load      *loading // the home map is to be brought up to there first

	failing bool          // guarded by mu: the last request failed, or the bucket is not reached; only the first flight tries again
	head    uint64        // guarded by mu: the sequence number of the first flight that is not in the bucket
	changed chan struct{} // guarded by mu: closed, and made anew, when failing ends or head moves

	settings settingsState // guarded by mu
	shortage shortage

	uploading pausable           // runs the loop; a rescue pauses it and takes its place
	endEpoch  context.CancelFunc // of a standalone volume; set before the loop and the collector start

	kick  chan struct{} // buffered: there may be something to do
	idle  chan struct{} // closed when the loop has ended, or never will begin
	ended sync.Once     // closes idle

	drained atomic.Int64 // bytes that were given back to the dirty budget since the start

	// What follows belongs to the loop.
	identity volumelog.Identity // of this epoch
	began    LSN                // the last one before this epoch: what the bucket has above it is not ours
	nextSeq  uint64
	size     int64 // of the volume, as of the last record that was cut

	checkpoint signal // one may be due

	landing sync.Mutex // held while stored objects enter the home map
	flights []*flight  // guarded by landing: in order of sequence number
}

// flight is one object on its way.
type flight struct {
	seq     uint64
	recs    []pending
	sizeAt  int64                    // bytes of the volume, as of the last record
	table   *volumelog.SnapshotTable // the new one, if the flight edits it
	object  logged                   // set when it was put
	carried *relocation              // in a rescue: old data that the last record writes again
	paid    bool                     // it was charged for the rate of destage
	done    bool
}

// end notes that no loop is working, or ever will.
func (d *destager) end() { d.ended.Do(func() { close(d.idle) }) }

// add queues records; the journal's committer calls it in LSN order. The loop is woken only if there is something to do for it: an object of maxBytes, a record that is
// waited for, or the first one that will be old some day. Waking a goroutine for each commit costs as much as a command.
func (d *destager) add(run []*journal.Entry, now time.Time, maxBytes int64) {
	d.mu.Lock()
	due := d.queue.len() == d.sent || d.urgent >= LSN(run[0].Record.LSN)
	for _, en := range run {
		if en.Record.Kind != journal.KindFence {
			o := en.User.(*op)
			d.pushLocked(pending{rec: en.Record, loc: en.Loc, charge: o.charge, at: now, note: o.note})
		}
	}
	due = due || d.fullLocked(maxBytes)
	d.mu.Unlock()
	if due {
		d.wake()
	}
}

// fullLocked reports whether what waits fills an object.
func (d *destager) fullLocked(maxBytes int64) bool {
	return d.unsent >= maxBytes || d.queue.len()-d.sent > maxObjectRecords
}

// pushLocked appends to the queue.
func (d *destager) pushLocked(p pending) {
	d.queue.push(p)
	d.unsent += int64(p.rec.PayloadBytes)
}

func (d *destager) wake() {
	select {
	case d.kick <- struct{}{}:
	default:
	}
}

// urge asks for everything up to lsn to be sent now.
func (d *destager) urge(lsn LSN) {
	d.mu.Lock()
	d.urgent = max(d.urgent, lsn)
	d.mu.Unlock()
	d.wake()
}

// oldest is when the oldest record that is not at `object` became durable; zero if there is none.
func (d *destager) oldest() time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range d.queue.len() {
		if p := d.queue.at(i); !p.relocates() {
			return p.at
		}
	}
	return time.Time{}
}

// relocates reports whether the record is collection's own, which does not count as dirty data.
func (p *pending) relocates() bool { return p.note != nil && p.note.Relocate }

// lastWrite returns the LSN that a barrier at lsn must wait for: it skips trailing relocations.
func (d *destager) lastWrite(lsn LSN) LSN {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.queue.len() == 0 {
		return lsn
	}
	first := LSN(d.queue.at(0).rec.LSN)
	for lsn >= first && lsn-first < LSN(d.queue.len()) && d.queue.at(int(lsn-first)).relocates() {
		lsn--
	}
	return lsn
}

func (d *destager) isFailing() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.failing
}

// cut takes the next object's records off the queue when it is time for an object: enough bytes, old
// enough, or waited for. Otherwise it says how long to wait (0: until kicked).
func (d *destager) cut(maxBytes int64, maxAge time.Duration, pressed, shared bool) (recs []pending, wait time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	rest := d.queue.len() - d.sent
	if rest == 0 {
		return nil, 0
	}
	first := d.queue.at(d.sent)
	if shared {
		if d.committed < LSN(first.rec.LSN) {
			d.starved = true
			return nil, 0
		}
		rest = min(rest, int(d.committed-LSN(first.rec.LSN))+1)
	}
	age := time.Since(first.at)
	if !d.fullLocked(maxBytes) && !pressed && age < maxAge && d.urgent < LSN(first.rec.LSN) {
		return nil, maxAge - age
	}
	var bytes int64
	n := 0
	for n < rest && n < maxObjectRecords {
		p := d.queue.at(d.sent + n)
		b := int64(p.rec.PayloadBytes)
		if n > 0 && (bytes+b > maxBytes || first.note.alone() || p.note.alone()) {
			break
		}
		bytes += b
		n++
	}
	return d.takeLocked(n), 0
}

// takeLocked marks the next n records as sent, and returns them.
func (d *destager) takeLocked(n int) []pending {
	recs := d.queue.copy(d.sent, n)
	d.sent += n
	for _, p := range recs {
		d.unsent -= int64(p.rec.PayloadBytes)
	}
	return recs
}

// newFlight gives records the next sequence number.
func (d *destager) newFlight(recs []pending) *flight {
	for _, p := range recs {
		if p.note != nil {
			d.size = max(d.size, p.note.Size)
		}
	}
	f := &flight{seq: d.nextSeq, recs: recs, sizeAt: d.size}
	d.nextSeq++
	d.landing.Lock()
	defer d.landing.Unlock()
	d.flights = append(d.flights, f)
	return f
}

// opened notes that the epoch is open in the bucket.
func (d *destager) opened() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hello, d.head = false, d.nextSeq
	d.changeLocked()
}

// isIdle reports whether the epoch is open and the queue is empty.
func (d *destager) isIdle() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return !d.hello && d.queue.len() == 0
}

// alone reports whether a note, which may be nil, gets an object of its own.
func (n *note) alone() bool { return n != nil && (n.Relocate || n.Snapshots != nil) }

// dropLocked takes what is not above lsn off the queue, whether it was cut or not.
func (d *destager) dropLocked(lsn LSN) []pending {
	n := 0
	for ; n < d.queue.len() && LSN(d.queue.at(n).rec.LSN) <= lsn; n++ {
		if n >= d.sent {
			d.unsent -= int64(d.queue.at(n).rec.PayloadBytes)
		}
	}
	recs := d.queue.copy(0, n)
	d.queue.drop(n)
	d.sent = max(0, d.sent-n)
	return recs
}

// maxObjectRecords bounds the header of an object.
const maxObjectRecords = 16384

// run is the volume's destage loop. It ends when ctx does or the volume is stopped.
func (v *Volume) run(ctx context.Context) {
	defer v.destage.end()
	for renewed := true; renewed; {
		epoch, end := context.WithCancel(ctx)
		v.destage.endEpoch = end
		v.destageLoop(epoch)
		renewed = epoch.Err() != nil && ctx.Err() == nil && v.over() == nil
		if end(); renewed {
			if err := v.nextEpoch(ctx); err != nil {
				_ = v.notBegun(err) // it returns err
				return
			}
		}
	}
}

func (v *Volume) destageLoop(ctx context.Context) {
	d := &v.destage
	defer d.changes() // for awaitDestage
	defer background(ctx, v.watchDamage, v.writeCheckpoints, v.collectGarbage, v.scrub)()
	_ = d.uploading.do(ctx, func(ctx context.Context) error {
		if v.logAtRest() {
			v.uploadQueue(ctx)
		} else { // the store has refused an object of a rescue
			v.renewEpoch()
			<-ctx.Done()
		}
		return ctx.Err()
	})
}

// uploadQueue uploads the queue until ctx ends, or trying again cannot help.
func (v *Volume) uploadQueue(ctx context.Context) {
	d := &v.destage
	var flying sync.WaitGroup
	defer flying.Wait()
	slots := make(chan struct{}, v.e.opt.DestageParallel)
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for ctx.Err() == nil {
		if v.over() != nil {
			return
		}
		d.mu.Lock()
		work := d.queue.len() > d.sent || d.hello
		d.mu.Unlock()
		var recs []pending
		var wait time.Duration
		if work {
			if v.home.writer.Load() == nil {
				if err := v.retry(ctx, v.attach); err != nil {
					return
				}
				d.opened()
				continue // the bucket may hold more than we knew
			}
			recs, wait = d.cut(v.e.opt.MaxObjectBytes, v.e.opt.MaxObjectAge, v.pressed(), v.replicated)
		}
		if v.syncSettings(ctx) != nil {
			return
		}
		if recs == nil {
			if wait == 0 {
				wait = time.Hour
			}
			timer.Reset(wait)
			select {
			case <-ctx.Done():
			case <-d.kick:
			case <-timer.C:
			}
			continue
		}
		if recs[0].note.tableEdit() != nil {
			flying.Wait()
			if !v.destageEdit(ctx, recs[0]) {
				return
			}
			continue
		}
		if v.awaitDestage(ctx, func() bool { return d.nextSeq <= d.head+v.e.uploadAhead() }) != nil {
			return
		}
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		f := d.newFlight(recs)
		flying.Add(1)
		go func() {
			defer flying.Done()
			defer func() { <-slots }()
			if err := v.insist(ctx, f, func(ctx context.Context, turn bool) error { return v.put(ctx, f, turn) }); err != nil {
				return
			}
			v.landed(ctx, f)
		}()
	}
}

// awaitDestage waits until done, which runs under destager.mu, returns true. It fails once this
// node no longer serves the volume.
func (v *Volume) awaitDestage(ctx context.Context, done func() bool) error {
	for d := &v.destage; ; {
		d.mu.Lock()
		ok, changed := done(), d.changed
		d.mu.Unlock()
		if ok {
			return nil
		}
		if o := v.down.Load(); o != nil && o.state != StateOpening {
			return o.err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// pressed: a writer waits for dirty budget, or the journal fills up, or the engine is draining.
func (v *Volume) pressed() bool {
	_, _, waiting := v.budget.usage()
	return waiting || v.e.pressed()
}

// put builds the object and puts it. The object is the same at every attempt.
func (v *Volume) put(ctx context.Context, f *flight, turn bool) error {
	b, err := v.outlet.take(ctx)
	if err != nil {
		return err
	}
	defer func() { v.outlet.give(b) }()
	if err := v.outlet.closed(); err != nil && !turn {
		return err // it was closed while this one waited for memory
	}
	var g *journal.Gatherer
	select {
	case g = <-v.e.building:
	case <-ctx.Done():
		return ctx.Err()
	}
	body, object, err := v.build(b, g, f)
	v.e.building <- g
	if err != nil {
		return err
	}
	if !f.paid && f.relocation() == nil { // a relocation is charged beforehand
		if err := v.e.pacer.charge(ctx, int64(len(body))); err != nil {
			return err
		}
		f.paid = true
	}
	if err := v.home.writer.Load().Put(objectstore.WithChecksum(ctx, b.CRC32C()), f.seq, body); err != nil {
		return err
	}
	f.object = object
	v.home.counters.count(object)
	v.tier.lineage.learn(object.header.Epoch, object.header.Writer, object.header.FirstLSN)
	v.e.frameTables.Add(object.header)
	v.admitObject(ctx, object.extents, b)
	return nil
}

// landed notes that an object is in the bucket, and moves the watermark over all that
// are there without a gap.
func (v *Volume) landed(ctx context.Context, f *flight) {
	d := &v.destage
	d.landing.Lock()
	f.done = true
	head := f.seq + 1
	for _, o := range d.flights {
		if !o.done {
			head = o.seq
			break
		}
		head = o.seq + 1
	}
	d.landing.Unlock()
	d.mu.Lock()
	if head > d.head {
		d.head = head
		d.changeLocked()
	}
	d.mu.Unlock()
	retry := backoff.New(turnFirst, turnMost)
	for failed := false; ; failed = true {
		err := v.moveHome()
		if err == nil {
			if failed {
				v.destageWorks()
			}
			return
		}
		if v.hopeless(err) != nil {
			return
		}
		v.destageFails(err)
		if retry.Wait(ctx) != nil {
			return
		}
	}
}

// moveHome puts into the home map what has landed, in order.
func (v *Volume) moveHome() error {
	d := &v.destage
	d.landing.Lock()
	defer d.landing.Unlock()
	for len(d.flights) > 0 && d.flights[0].done {
		if err := v.home.append(d.flights[0].object); err != nil {
			return err
		}
		v.home.counters.countChurn(d.flights[0].object)
		v.collection.kick.raise()
		d.flights[0], d.flights = nil, d.flights[1:]
	}
	if v.checkpointDue() {
		d.checkpoint.raise()
	}
	return nil
}
