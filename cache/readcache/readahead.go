package readcache

// Readahead finds sequential readers among the reads of one volume and says what to
// bring into the cache before they ask for it. It does no I/O and keeps no clock. Not
// safe for concurrent use.
type Readahead struct {
	// Max is the most bytes to be ahead of a reader; 0 means 4 MiB.
	Max int64

	streams [readaheadStreams]stream
	uses    uint64
	current int   // the stream of the last read
	advance int64 // the size of that read, if it has advanced a sequential reader
}

const (
	readaheadStreams = 16        // readers that are told apart
	readaheadStart   = 256 << 10 // bytes ahead of a reader when it is first believed
	readaheadStep    = 8 << 20   // a large window is refilled in such steps, to keep the link busy
	readaheadSlack   = 256 << 10 // how far reads of one reader may be out of order
	readaheadDepth   = 8         // the same in reads, if that is more
	readaheadSpread  = 2 << 20   // the same for a long run, which several workers may share
	readaheadIdle    = 256       // reads by others after which a reader counts as finished
	readaheadProof   = 2         // reads in a row that make a reader
	readaheadLarge   = 512 << 10 // one read of this size in a row is enough, and starts a larger window
)

// stream is one reader.
type stream struct {
	next   int64 // where it is expected
	ahead  int64 // up to where prefetching was asked for
	window int64
	length int64 // bytes by which reads have advanced it
	hits   int
	used   uint64 // for replacement; 0: free
}

func (s *stream) continuesAt(off, slack int64) bool {
	if s.hits < readaheadProof {
		return off == s.next
	}
	slack = max(slack, min(s.length/8, readaheadSpread))
	return off >= s.next-slack && off <= s.next+slack
}

// claim ranks the streams that a read could continue: the longest gets it, unless it seems to have ended.
func (r *Readahead) claim(s *stream) int64 {
	if r.uses-s.used > 2*readaheadStreams {
		return min(s.length, 1)
	}
	return s.length
}

// Streams returns the number of active sequential readers.
func (r *Readahead) Streams() (n int) {
	for i := range r.streams {
		if s := &r.streams[i]; s.window > 0 && r.uses-s.used < readaheadIdle {
			n++
		}
	}
	return n
}

// Access notes a read of n bytes (> 0) at off, and returns the range to prefetch: n bytes
// from off on, 0 if none. The caller clips it to the volume.
func (r *Readahead) Access(off, n int64) (from, count int64) {
	r.Follow(off, n)
	return r.Extend()
}

// Follow is the first half of Access. It notes a read, and returns how many bytes its reader has read
// in sequence, including these.
func (r *Readahead) Follow(off, n int64) (length int64) {
	r.uses, r.advance = r.uses+1, 0
	end := off + n
	slack := max(readaheadSlack, readaheadDepth*n)
	var s *stream
	var best int64
	oldest := &r.streams[0]
	for i := range r.streams {
		t := &r.streams[i]
		if t.continuesAt(off, slack) && r.claim(t) > best {
			s, r.current, best = t, i, r.claim(t)
		}
		if t.used < oldest.used {
			oldest = t
		}
	}
	if s == nil {
		*oldest = stream{next: end, ahead: end, used: r.uses, length: n}
		return n
	}
	s.used = r.uses
	if end <= s.next {
		return s.length // late, or again
	}
	s.next, s.length = end, s.length+min(end-s.next, max(n, readaheadSlack))
	if s.hits++; n >= readaheadLarge {
		s.hits = max(s.hits, readaheadProof)
	}
	if s.hits >= readaheadProof {
		r.advance = n
	}
	return s.length
}

// Extend is the second half of Access. The caller may change Max between the two.
func (r *Readahead) Extend() (from, count int64) {
	s, n, limit := &r.streams[r.current], r.advance, r.Max
	if n == 0 {
		return 0, 0
	}
	if limit <= 0 {
		limit = 4 << 20
	}
	end := s.next
	s.ahead = max(s.ahead, end)
	if s.window == 0 {
		s.window = max(readaheadStart, 2*n)
		if n >= readaheadLarge {
			s.window *= 4
		}
		s.window = min(s.window, limit)
	} else if s.ahead-end > s.window-min(s.window/2, readaheadStep) {
		return 0, 0
	} else {
		s.window = min(2*s.window, limit)
	}
	from, to := s.ahead, end+s.window
	if to <= from {
		return 0, 0
	}
	s.ahead = to
	return from, to - from
}
