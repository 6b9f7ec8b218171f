package destage

import (
	"context"
	"sort"
)

// The host calls Prepare, Attach, Rewind and Reset only while Run is not running.

// Prepare readies the destager for a new epoch. If the volume was opened with a size that neither
// the bucket nor the journal knows, objects get that size.
func (d *Destager) Prepare() {
	known := d.home.At().Size
	d.mu.Lock()
	d.attaching, d.delayed = d.home.Writer() == nil, false
	for i := range d.queue.len() {
		if e := d.queue.at(i).Effect; e != nil {
			known = max(known, e.Size)
		}
	}
	d.mu.Unlock()
	if size := d.env.Size.Load(); size > known {
		d.home.SetSize(size)
	}
	d.size = d.home.At().Size
}

// Attach opens the epoch in the bucket, with retries. Run does that unless it is done.
func (d *Destager) Attach(ctx context.Context) error {
	err := d.Retry(ctx, d.host.Attach)
	if err == nil {
		d.opened()
	}
	return err
}

// Attached continues the log at the home map's position, once the home has its writer.
func (d *Destager) Attached() {
	at := d.home.At()
	d.nextSeq, d.size = at.Position.Seq, at.Size
	d.mu.Lock()
	defer d.mu.Unlock()
	d.head = d.nextSeq
	if d.env.Replicated {
		d.redateLocked(at.Position.Epoch, at.Time.UnixNano())
	}
}

// redateLocked dates the records of earlier epochs no earlier than the end of the log. A predecessor
// that received its records late has dated them late, and the history would take the difference for a
// step back of the clock. If this epoch began before that time, the clock is indeed behind.
func (d *Destager) redateLocked(epoch uint64, stored int64) {
	own := sort.Search(d.queue.len(), func(i int) bool { return d.queue.at(i).Epoch >= epoch })
	if own == d.queue.len() || d.queue.at(own).Time < stored {
		return
	}
	for i := range own {
		d.queue.at(i).Time = max(d.queue.at(i).Time, stored)
	}
}

func (d *Destager) opened() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.attaching = false
	d.notifyLocked()
}

// AwaitAttached waits until the home map has all that earlier owners have uploaded.
func (d *Destager) AwaitAttached(ctx context.Context) error {
	return d.Await(ctx, func() bool { return !d.attaching })
}

// AwaitFirstAttempt waits until the epoch is open, a request has failed, or the volume has stopped.
func (d *Destager) AwaitFirstAttempt(ctx context.Context) {
	for ctx.Err() == nil {
		d.mu.Lock()
		waits, changed := d.attaching && !d.delayed && !d.failing, d.changed
		d.mu.Unlock()
		if !waits || d.env.Stopped() != nil {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// noteDelay ends the wait of AwaitFirstAttempt.
func (d *Destager) noteDelay() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.attaching && !d.delayed {
		d.delayed = true
		d.notifyLocked()
	}
}

// Rewind gives up the epoch and its flights. Their records are uploaded again in the next epoch.
func (d *Destager) Rewind() {
	d.home.Detach()
	d.flights = nil
	d.mu.Lock()
	defer d.mu.Unlock()
	d.attaching = true
	d.uplink = uplink{}
	for ; d.sent > 0; d.sent-- {
		d.unsent += int64(d.queue.at(d.sent - 1).PayloadBytes)
	}
}

// Reset is Rewind for a node that no longer owns the volume.
func (d *Destager) Reset() {
	d.Rewind()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.attaching, d.failing = false, false
}

// Idle reports whether the epoch is open and the queue is empty.
func (d *Destager) Idle() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return !d.attaching && d.queue.len() == 0
}
