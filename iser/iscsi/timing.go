package iscsi

import (
	"time"

	"github.com/isergate/isergate/internal/latency"
	"github.com/isergate/isergate/iser/iscsi/pdu"
	"github.com/isergate/isergate/iser/scsi"
)

// Each command that touches data is timed from its arrival until the transport has its response. That
// includes the queue, the logical unit, forwarding and the transfer. The sums lie in the session, under
// the lock that a command takes anyway.

// maxEndedSeries bounds what ended sessions leave for a TakeTimings that may never come.
const maxEndedSeries = 4096

type timingKey struct {
	lun  pdu.LUN
	kind latency.Kind
}

// timings holds a session's sums since the last TakeTimings. session.mu guards it.
type timings struct {
	all     map[timingKey]*latency.Commands
	lastKey timingKey
	last    *latency.Commands
}

// kindOf leaves out path checks, whose success says nothing about the data, and copies, which may last
// any time.
func kindOf(opcode byte) (kind latency.Kind, timed bool) {
	switch opcode {
	case 0x08, 0x28, 0xA8, 0x88: // READ
		return latency.Read, true
	case 0x0A, 0x2A, 0xAA, 0x8A, 0x2E, 0xAE, 0x8E, 0x89, 0x8B, 0x41, 0x93: // WRITE and its variants
		return latency.Write, true
	case 0x35, 0x91: // SYNCHRONIZE CACHE
		return latency.Flush, true
	case 0x42: // UNMAP
		return latency.Discard, true
	}
	return 0, false
}

// clock returns the session's age. It reads only the monotonic clock.
func (s *session) clock() time.Duration { return time.Since(s.started) }

// timingLocked returns where a task is counted, or nil.
func (s *session) timingLocked(t *Task) *latency.Commands {
	kind, timed := kindOf(t.cdb[0])
	if !timed {
		return nil
	}
	x, key := &s.timings, timingKey{t.LUN, kind}
	if x.last != nil && key == x.lastKey {
		return x.last
	}
	c := x.all[key]
	if c == nil {
		if !s.units.Exists(uint64(t.LUN)) { // an initiator may name any number of those
			return nil
		}
		if x.all == nil {
			x.all = map[timingKey]*latency.Commands{}
		}
		c = new(latency.Commands)
		x.all[key] = c
	}
	x.lastKey, x.last = key, c
	return c
}

// countEndLocked records a task that has been answered with res, or with nothing if that is nil.
func (t *Task) countEndLocked(res *scsi.Result, now time.Duration) {
	c, took := t.timing, now-t.began
	if c == nil {
		return
	}
	c.Ended.Observe(took)
	switch {
	case res == nil || defers(res):
		c.Deferred++
		c.LongestDeferred = max(c.LongestDeferred, took)
	case res.Status == scsi.CheckCondition && senseKey(res.Sense) == scsi.UnitAttention: // the retry tells
	default:
		c.Served++
		c.Bytes += res.DataIn + res.DataOut
		if took >= latency.Slow {
			c.ServedSlowly++
		}
	}
}

// defers reports whether an answer makes the initiator repeat the command.
func defers(res *scsi.Result) bool {
	switch res.Status {
	case scsi.Busy, scsi.TaskSetFull, scsi.TaskAborted:
		return true
	case scsi.CheckCondition:
		key := senseKey(res.Sense)
		return key == scsi.NotReady || key == scsi.AbortedCommand
	}
	return false
}

// takeTimings appends the session's sums to out, and resets them.
func (s *session) takeTimings(out []latency.Series) []latency.Series {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.clock()
	for _, t := range s.tasks {
		c := t.timing
		if c == nil || t.state == taskAborted || s.ended { // the host no longer waits for it
			continue
		}
		transfers := t.moves.Load()%2 == 1 || t.ctx.hostWaits.Load() > 0
		c.InFlight++
		if transfers {
			c.InTransfer++
		}
		if age := now - t.began; age >= latency.Slow {
			c.Waiting.Observe(age)
			if transfers {
				c.WaitingInTransfer++
			}
		}
	}
	for key, c := range s.timings.all {
		if c.Ended.Count > 0 || c.InFlight > 0 {
			out = append(out, latency.Series{
				Initiator: s.key.initiator, Target: s.key.target, Session: s.tsih, LUN: uint64(key.lun), Kind: key.kind, Commands: *c,
			})
			*c = latency.Commands{}
		}
	}
	return out
}

// TakeTimings returns how long commands have taken since the last call, and which ones are waiting now.
// It includes the sessions that have ended meanwhile.
func (s *Server) TakeTimings() []latency.Series {
	s.mu.Lock()
	out := s.endedTimings
	s.endedTimings = nil
	s.mu.Unlock()
	for _, ses := range s.all() {
		out = ses.takeTimings(out)
	}
	return out
}
