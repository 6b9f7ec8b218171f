package destage

import (
	"context"
	"sync"
	"time"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// flight is one object that is being uploaded.
type flight struct {
	seq      uint64
	recs     []Record
	sizeAt   int64                    // bytes of the volume, as of the last record
	table    *volumelog.SnapshotTable // the new one, if the flight edits it
	object   home.Object              // set when it was put
	carried  *Relocation              // in a rescue: old data that the last record writes again
	builders *Builders
	paid     bool // the pacer was charged
	released bool // see releases
	done     bool
}

// newFlight gives records the next sequence number.
func (d *Destager) newFlight(recs []Record) *flight {
	for _, p := range recs {
		if p.Effect != nil {
			d.size = max(d.size, p.Effect.Size)
		}
	}
	f := &flight{seq: d.nextSeq, recs: recs, sizeAt: d.size, builders: d.lanes.builders}
	d.nextSeq++
	d.landing.Lock()
	defer d.landing.Unlock()
	d.flights = append(d.flights, f)
	return f
}

// Run uploads until ctx ends or the volume stops.
func (d *Destager) Run(ctx context.Context) {
	defer d.Notify()
	_ = d.uploading.Do(ctx, func(ctx context.Context) error { // it fails only when ctx ends
		if d.atRest() || d.env.Stopped() != nil {
			d.uploadQueue(ctx)
		} else { // the store has refused an object of a rescue
			d.host.RenewEpoch()
			<-ctx.Done()
		}
		return ctx.Err()
	})
}

// uploadQueue uploads the queue until ctx ends, or a retry cannot help.
func (d *Destager) uploadQueue(ctx context.Context) {
	var flying sync.WaitGroup
	defer flying.Wait()
	lanes := volumeLanes{d: d, freed: make(work.Signal, 1)}
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for ctx.Err() == nil {
		if d.env.Stopped() != nil {
			return
		}
		d.mu.Lock()
		busy := d.queue.len() > d.sent || d.attaching
		d.mu.Unlock()
		var recs []Record
		var wait time.Duration
		if busy {
			if d.home.Writer() == nil {
				if d.Attach(ctx) != nil {
					return
				}
				continue // the bucket may hold more than we knew
			}
			recs, wait = d.cut(d.host.Pressed(), d.host.KeepsHistory())
		}
		if d.syncSettings(ctx) != nil {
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
		if e := recs[0].Edit(); e != nil && e.Op == volumelog.EditRollback {
			flying.Wait()
			if !d.uploadEdit(ctx, d.newFlight(recs)) {
				return
			}
			continue
		}
		if d.Await(ctx, func() bool { return d.nextSeq <= d.head+d.window() }) != nil {
			return
		}
		lane := lanes.take(ctx, recs)
		if lane == nil {
			return
		}
		f := d.newFlight(recs)
		f.builders = lane.builders
		d.depart(recs)
		flying.Go(func() { lanes.give(lane, d.upload(ctx, f, lane)) })
	}
}

// upload stores a flight's object, with retries, and reports whether it could.
func (d *Destager) upload(ctx context.Context, f *flight, a *lane) bool {
	if f.recs[0].Edit() != nil {
		return d.uploadEdit(ctx, f)
	}
	err := d.retryFlight(ctx, f, func(ctx context.Context, turn bool) error {
		err := d.put(ctx, f, turn)
		if err != nil && ctx.Err() == nil {
			d.lanes.fail(a)
		}
		return err
	})
	if err == nil {
		d.landed(ctx, f)
	}
	return err == nil
}

// put builds the object and puts it. The object is the same at every attempt.
func (d *Destager) put(ctx context.Context, f *flight, turn bool) error {
	b, err := f.builders.Take(ctx)
	if err != nil {
		return err
	}
	defer f.builders.Give(b)
	if err := d.home.Gate.Closed(); err != nil && !turn {
		return err // it was closed while this one waited for memory
	}
	var body []byte
	var object home.Object
	err = d.node.withSource(ctx, func(s Source) (err error) {
		body, object, err = d.build(b, s, f)
		return err
	})
	if err != nil {
		return err
	}
	if r := f.relocation(); !f.paid && (r == nil || !r.Paid) {
		if err := d.env.Pacer.Charge(ctx, int64(len(body))); err != nil {
			return err
		}
		f.paid = true
	}
	if f.relocation() != nil {
		ctx = meter.WithJob(ctx, meter.Collect)
	}
	sent := time.Now()
	if err := d.home.Writer().Put(objectstore.WithChecksum(d.home.Uploading.On(ctx), b.CRC32C()), f.seq, body); err != nil {
		return err
	}
	d.home.Uploading.Note()
	d.measurePut(f.recs, int64(len(body)), time.Since(sent))
	f.object = object
	d.home.Uploaded(object, body)
	d.host.Stored(ctx, object, &b.Builder)
	return nil
}

// landed notes that an object is in the bucket, and applies all stored objects up to the first gap.
func (d *Destager) landed(ctx context.Context, f *flight) {
	d.home.Prefetch(ctx, f.object)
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
		d.notifyLocked()
	}
	d.mu.Unlock()
	retry := backoff.New(work.RetryFirst, work.RetryMax)
	for failed := false; ; failed = true {
		err := d.moveHome()
		if err == nil {
			if failed {
				d.succeeded()
			}
			return
		}
		if d.host.Fatal(ctx, err) != nil {
			return
		}
		d.failed(err)
		if retry.Wait(ctx) != nil {
			return
		}
	}
}

// moveHome applies the stored objects to the home map, in order.
func (d *Destager) moveHome() error {
	d.landing.Lock()
	defer d.landing.Unlock()
	for len(d.flights) > 0 && d.flights[0].done {
		d.assertFirstFlight()
		if err := d.home.Append(d.flights[0].object); err != nil {
			return err
		}
		d.home.Counters.CountChurn(d.flights[0].object)
		d.host.Applied(&d.flights[0].object, d.flights[0].released)
		d.flights[0], d.flights = nil, d.flights[1:]
		if len(d.flights) > 0 && len(d.flights[0].recs) > 0 && d.flights[0].recs[0].Edit() != nil {
			d.Notify() // see awaitFirst
		}
	}
	d.home.ConsiderCheckpoint()
	return nil
}

// relocation returns the data that a flight moves, or nil.
func (f *flight) relocation() *Relocation {
	if f.carried == nil && f.recs[0].Effect != nil {
		return f.recs[0].Effect.Relocation
	}
	return nil
}
