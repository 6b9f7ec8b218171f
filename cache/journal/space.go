package journal

import (
	"context"
	"fmt"
)

// space is the ledger of the journal's room, in bytes of whole blocks. The journal's mutex guards it.
//
// A payload is never split between segments, so that up to one entry less a block may be lost at the end of
// each. What can be promised is therefore less than what is free: guaranteed(). The invariant
//
//	promised() <= guaranteed()
//
// holds from reservation to commit: a commit of cost c takes c off the left side and at most c off the right one, also
// when it has to begin a new segment. So whatever was promised can be written.
type space struct {
	usable     int64 // of one empty segment
	entry      int64 // cost of the largest entry
	private    int64 // kept back for fences and notes
	segments   int   // there are
	activeLeft int64 // usable bytes left in the active segment
	free       int   // free segments

	granted int64 // reserved, not submitted
	queued  int64 // submitted, not written

	lines [Heavy + classes]struct{ head, tail *spaceWaiter }
}

// Class says what an entry is for, and so how much room it leaves to others: each class leaves some to those behind it in this list. Where several nodes hold volumes together, what has to be
// committed before anything else of a volume can be released would else wait for ever, in a journal that is full of what lies behind that.
type Class uint8

// The classes.
const (
	Shared   Class = iota // new writes, which other nodes have to take too: leaves an eighth of the journal
	Received              // another node has it already, and waits for this one: leaves a sixteenth
	Needed                // leaves nothing: new writes that concern no other node, and what a new owner needs before it serves a volume
	classes
)

// Heavy is added to Shared or Needed for a volume that has much of the journal already. Its writes
// leave a further sixteenth, so that lighter volumes go on when heavy ones have to wait.
const Heavy Class = 4

// kept returns how many bytes a class leaves to others.
func (s *space) kept(c Class) int64 {
	whole := int64(s.segments) * s.sure(s.usable)
	var n int64
	switch c &^ Heavy {
	case Shared:
		n = whole / 8
	case Received:
		n = whole / 16
	}
	if c&Heavy != 0 {
		n += whole / 16
	}
	return n
}

// entryCost returns the bytes that an entry takes at most: a batch of its own.
func entryCost(payload int64) int64 {
	blocks := (payload + BlockSize - 1) / BlockSize
	return (int64(headerBlocks(1, uint32(blocks))) + blocks) * BlockSize
}

// sure returns what surely fits into left bytes of a segment, whatever the sizes.
func (s *space) sure(left int64) int64 { return max(0, left-s.entry+BlockSize) }

// last returns what a fence or note leaves to the final one.
func (s *space) last(e *Entry) int64 {
	if e.Final {
		return 0
	}
	return entryCost(MaxNoteBytes)
}

func (s *space) guaranteed() int64 { return s.sure(s.activeLeft) + int64(s.free)*s.sure(s.usable) }
func (s *space) promised() int64   { return s.granted + s.queued }

func (s *space) fits(cost int64, c Class) bool {
	return s.promised()+cost+s.private+s.kept(c) <= s.guaranteed()
}

// takes reports whether cost fits and nobody of the same class waits.
func (s *space) takes(cost int64, c Class) bool { return s.lines[c].head == nil && s.fits(cost, c) }

type spaceWaiter struct {
	cost       int64
	class      Class
	err        error
	done       chan struct{}
	queued     bool
	prev, next *spaceWaiter
}

func (s *space) push(w *spaceWaiter) {
	line := &s.lines[w.class]
	w.queued, w.prev = true, line.tail
	if line.tail != nil {
		line.tail.next = w
	} else {
		line.head = w
	}
	line.tail = w
}

func (s *space) remove(w *spaceWaiter) {
	line := &s.lines[w.class]
	if w.prev != nil {
		w.prev.next = w.next
	} else {
		line.head = w.next
	}
	if w.next != nil {
		w.next.prev = w.prev
	} else {
		line.tail = w.prev
	}
	w.queued, w.prev, w.next = false, nil, nil
}

// serve grants room to those who wait, in order, the classes that leave the least first. It is called whenever room appeared.
func (s *space) serve() {
	for _, c := range [...]Class{Needed, Received, Needed | Heavy, Shared, Received | Heavy, Shared | Heavy} {
		for w := s.lines[c].head; w != nil && s.fits(w.cost, c); w = s.lines[c].head {
			s.granted += w.cost
			s.remove(w)
			close(w.done)
		}
	}
}

func (s *space) failWaiters(err error) {
	for c := range s.lines {
		for w := s.lines[c].head; w != nil; w = s.lines[c].head {
			s.remove(w)
			w.err = err
			close(w.done)
		}
	}
}

// Reserve waits until the journal has room for one entry with a payload of the given bytes (0 for a record without
// payload), first come, first served within a class. Each reservation is used up by the Submit of one entry of exactly that
// size, or given back by Unreserve. It fails with ctx.Err(), ErrTooLarge, ErrClosed or ErrFailed.
func (j *Journal) Reserve(ctx context.Context, bytes int64, c Class) error {
	if bytes < 0 || bytes > j.opts.MaxEntryBytes {
		return fmt.Errorf("%w: %d bytes, at most %d", ErrTooLarge, bytes, j.opts.MaxEntryBytes)
	}
	cost := entryCost(bytes)
	j.mu.Lock()
	if err := j.usableLocked(); err != nil {
		j.mu.Unlock()
		return err
	}
	if j.space.takes(cost, c) {
		j.space.granted += cost
		j.mu.Unlock()
		return nil
	}
	w := &spaceWaiter{cost: cost, class: c, done: make(chan struct{})}
	j.space.push(w)
	j.mu.Unlock()
	j.metrics.waits.Inc()

	select {
	case <-w.done:
		return w.err
	case <-ctx.Done():
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if !w.queued {
		return w.err // served at the same moment
	}
	j.space.remove(w)
	j.space.serve() // whoever stood behind may fit
	return ctx.Err()
}

// TryReserve is Reserve without the waiting: it returns false, and reserves nothing, where Reserve would wait or fail.
func (j *Journal) TryReserve(bytes int64, c Class) bool {
	if bytes < 0 || bytes > j.opts.MaxEntryBytes {
		return false
	}
	cost := entryCost(bytes)
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.usableLocked() != nil || !j.space.takes(cost, c) {
		return false
	}
	j.space.granted += cost
	return true
}

// Unreserve gives back a reservation that was made with the same number of bytes.
func (j *Journal) Unreserve(bytes int64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.space.granted -= entryCost(bytes)
	if j.space.granted < 0 {
		panic("journal: Unreserve without Reserve")
	}
	j.space.serve()
}

// Usage returns how many bytes are written and not released, or promised, of how many. Both count headers and what may be
// lost at the ends of segments. When no room is left for the smallest entry, used is capacity, give or take a block. Segments
// that are still being made in the background count as room, although Reserve waits for them.
func (j *Journal) Usage() (used, capacity int64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.usageLocked()
}

func (j *Journal) usageLocked() (used, capacity int64) {
	s := &j.space
	n := len(j.slots)
	if !j.full {
		n = max(n, j.target)
	}
	capacity = int64(n)*s.sure(s.usable) - s.private
	available := max(0, s.guaranteed()-s.promised()-s.private) + int64(n-len(j.slots))*s.sure(s.usable)
	return capacity - min(available, capacity), capacity
}
