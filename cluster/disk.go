package cluster

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// disk is Raft's store with somebody who looks at the clock. Raft itself would remain the leader for as long as its disk hangs, since heartbeats do
// not need the disk.
type disk struct {
	store
	meter   *syncMeter
	fail    func(error)       // the first write that fails is the last; called before Raft hears of it
	emptied func(last uint64) // the whole log was deleted

	mu     sync.Mutex // guards all below
	writes int        // under way
	since  time.Time  // when the last one ended, or the first of these began
	newest [256]struct {
		index uint64
		at    time.Time
	}
}

// stored returns when an entry was written to this node's log, or zero if that is not known. A follower hears late, perhaps only from the next leader, that it was decided.
func (d *disk) stored(index uint64) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	if e := d.newest[index%uint64(len(d.newest))]; e.index == index {
		return e.at
	}
	return time.Time{}
}

// forget has stored know nothing of entries until now: others may take their places.
func (d *disk) forget() {
	d.mu.Lock()
	defer d.mu.Unlock()
	clear(d.newest[:])
}

// busy returns how long writes have been under way without one that ended.
func (d *disk) busy() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.writes == 0 {
		return 0
	}
	return time.Since(d.since)
}

func (d *disk) write(f func() error) error {
	d.mu.Lock()
	if d.writes == 0 {
		d.since = time.Now()
	}
	d.writes++
	d.mu.Unlock()
	err := f()
	d.mu.Lock()
	d.since = time.Now()
	d.writes--
	d.mu.Unlock()
	if err != nil {
		err = fmt.Errorf("cluster: the log cannot be written: %w", err)
		d.fail(err)
	}
	return err
}

// timedWrite is write for an operation that always syncs.
func (d *disk) timedWrite(f func() error) error {
	return d.write(func() error { return d.meter.measure(syncsPerAppend, f) })
}

// StoreLog implements raft.LogStore.
func (d *disk) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (d *disk) StoreLogs(l []*raft.Log) error {
	err := d.timedWrite(func() error { return d.store.StoreLogs(l) })
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, x := range l {
		e := &d.newest[x.Index%uint64(len(d.newest))]
		e.index, e.at = x.Index, d.since
	}
	return err
}

// DeleteRange implements raft.LogStore.
func (d *disk) DeleteRange(from, to uint64) error {
	d.forget()
	err := d.write(func() error { return d.store.DeleteRange(from, to) })
	if first, _ := d.store.FirstIndex(); err == nil && first == 0 {
		d.emptied(to)
	}
	return err
}

// Set implements raft.StableStore.
func (d *disk) Set(key, value []byte) error {
	return d.timedWrite(func() error { return d.store.Set(key, value) })
}

// SetUint64 implements raft.StableStore. Raft panics if it fails, and would take the whole process with it. So it does not hear of a failure: this node
// has been cut off before, and nobody hears what it believes.
func (d *disk) SetUint64(key []byte, value uint64) error {
	_ = d.write(func() error { return d.store.SetUint64(key, value) })
	return nil
}

// watch ends the engine when it cannot go on, and Raft does not notice: when the disk stalls, and when this node is a candidate and holds to a leader at the same time. Raft
// comes into that state by a snapshot that it receives while it stands for election. If that leader goes, it votes for nobody any more, for ever.
func (e *engine) watch() {
	every := min(e.m.opt.StallAfter/8, e.m.opt.Heartbeat)
	tick := time.NewTicker(every)
	defer tick.Stop()
	var torn time.Duration
	for {
		select {
		case <-e.ctx.Done():
			return
		case <-tick.C:
		}
		pace := e.m.Pace()
		if busy := e.disk.busy(); busy > pace.Write(e.m.opt.StallAfter) { // a leader cannot hand over: Raft waits for the disk
			err := fmt.Errorf("cluster: the Raft log disk has been unresponsive for %v", busy.Round(time.Millisecond))
			if full := e.disk.Full(); full != nil {
				err = fmt.Errorf("cluster: the Raft log disk is full: %w: free space in %s", full, e.m.opt.Dir)
			}
			e.end(Stalled, err)
			return
		}
		if leader, _ := e.raft.LeaderWithID(); leader == "" || e.raft.State() != raft.Candidate {
			torn = 0
		} else if torn += every; torn >= pace.Commit(10*every) { // a leadership transfer looks the same
			e.end(Stalled, errors.New("cluster: the candidate still follows a leader: restarting Raft"))
			return
		}
	}
}
