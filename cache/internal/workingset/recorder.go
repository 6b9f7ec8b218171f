package workingset

import (
	"slices"
	"time"
)

const (
	// TickEvery is the time between calls of Recorder.Tick.
	TickEvery = 10 * time.Second
	// ScanBytes is the length beyond which a run of ascending reads is a scan.
	ScanBytes = 32 << 20
	// maxStartRun takes its place in a start, which may read a large initrd.
	maxStartRun = 128 << 20

	maxBurst  = 5 * time.Minute
	lullLines = 16 // fewer new lines between two ticks are a lull

	// Firmware, kernels and mount all begin at the disk's first block. A read of it after a silence
	// begins a start, if enough reads follow soon.
	firstBlockBytes = 4096
	startSilence    = time.Second
	minStartLines   = 4 << 20 / LineBytes
	startProbation  = 30 * time.Second

	// missesToLoad in a known start show that a host is repeating it. If the host does not go on to
	// repeat it, the start is not loaded again for reloadPause.
	missesToLoad = 3
	reloadPause  = 24 * time.Hour
)

// Recorder derives the starts and the recent lines of a List from a volume's reads. It divides them into
// bursts. A start lasts for maxBurst, and any other burst ends at a lull too. The zero value is ready for
// use. It is not safe for concurrent use.
type Recorder struct {
	starts [][]uint32 // without the current burst
	recent []uint32
	burst  burst
	sweep  sweep
	news   News

	lastRead time.Time
	opened   time.Time // when a host last seemed to start
	loads    [maxStarts]startLoad
}

type burst struct {
	began  time.Time // zero if there is none
	lines  []uint32
	seen   Set
	growth int // lines since the last tick, including those beyond the limit

	isStart   bool
	listed    int        // how many lines of a start are in the list already
	starts    [][]uint32 // the list's starts with those lines
	inLongRun bool       // the last read may yet prove to be part of a scan
	overflows bool
	afterScan bool // it continues a burst that has overflowed
}

type startLoad struct {
	misses int
	at     time.Time
}

// News is what has changed in the list.
type News struct {
	Lines int      // that are new
	Start []uint32 // a start that was added or has grown, or nil
}

// Adopt adds a stored list to what has been recorded since.
func (r *Recorder) Adopt(l List) {
	recorded := r.starts
	r.starts, r.loads = l.Starts, [maxStarts]startLoad{}
	for _, s := range slices.Backward(recorded) {
		r.starts, _ = WithStart(r.starts, s)
	}
	if b := &r.burst; b.listed > 0 {
		b.starts, _ = WithStart(r.starts, slices.Clone(b.lines[:b.listed]))
	}
	r.recent = joinRecent(r.recent, l.Recent)
}

func joinRecent(newer, older []uint32) []uint32 {
	all := SetOf(newer).appendOthers(slices.Clone(newer), older)
	return all[:min(len(all), maxRecentLines)]
}

// Active reports whether Tick has work.
func (r *Recorder) Active() bool { return !r.burst.began.IsZero() }

// Read notes a host's read of n bytes at off, which ends a sequential run of so many bytes. It reports
// whether a burst has begun, and whether the read is part of a scan.
func (r *Recorder) Read(now time.Time, off, n, run int64) (began, scan bool) {
	b := &r.burst
	if off < firstBlockBytes && now.Sub(r.lastRead) >= startSilence {
		began = r.open(now)
	} else if !r.Active() {
		b.began, began = now, true
	}
	r.lastRead = now
	from := max(off+n-run, 0)
	if swept := r.sweep.follow(now, off, n); swept > run {
		from, run = r.sweep.from, swept
	}
	b.read(off, n, from, run)
	return began, run > ScanBytes
}

// open begins a start, unless one is in progress: a kernel opens the disk again after its boot loader.
func (r *Recorder) open(now time.Time) (began bool) {
	r.opened, r.sweep = now, sweep{}
	for i := range r.loads {
		r.loads[i].misses = 0
	}
	if r.burst.isProvenStart() {
		r.listStart()
		return false
	}
	r.endBurst()
	r.burst.began, r.burst.isStart = now, true
	return true
}

func (b *burst) isProvenStart() bool { return b.isStart && len(b.lines) >= minStartLines }

// read adds the lines of a read, or removes those of its run once that turns out to be a scan. The run
// began at from.
func (b *burst) read(off, n, from, run int64) {
	last, limit, wholeDisk := uint32((off+n-1)/LineBytes), int64(ScanBytes), from < sweepSlack
	if b.isStart && !wholeDisk {
		limit = maxStartRun
	}
	if b.inLongRun = run > minStartLines*LineBytes; run <= limit {
		for line := uint32(off / LineBytes); line <= last; line++ {
			b.add(line)
		}
	} else if run <= limit+max(n, 1<<20) {
		b.remove(uint32(from/LineBytes), uint32((off+n+sweepSlack)/LineBytes))
		if wholeDisk { // a backup, which also begins at the first block
			b.isStart = b.isProvenStart()
		}
	}
}

func (b *burst) add(line uint32) {
	limit := maxRecentLines
	if b.isStart {
		limit = maxStartLines
	}
	switch {
	case b.overflows:
	case b.seen[line]:
		return
	case len(b.lines) == limit:
		b.overflows, b.seen = true, nil
	default:
		if b.seen == nil {
			b.seen = Set{}
		}
		b.lines, b.seen[line] = append(b.lines, line), true
	}
	b.growth++
}

// remove forgets a range of lines, except those that are listed already.
func (b *burst) remove(first, last uint32) {
	rest := slices.DeleteFunc(b.lines[b.listed:], func(line uint32) bool {
		inside := line >= first && line <= last
		if inside {
			delete(b.seen, line)
		}
		return inside
	})
	b.lines = b.lines[:b.listed+len(rest)]
}

// Tick ends or lists the current burst if that is due. It returns the changes since the last call.
func (r *Recorder) Tick(now time.Time) (news News) {
	b := &r.burst
	age, lull := now.Sub(b.began), b.growth < lullLines
	b.growth = 0
	grown := len(b.lines) >= b.listed*3/2 && !b.inLongRun
	if age >= startProbation {
		b.isStart = b.isProvenStart()
	}
	switch {
	case age >= maxBurst && !lull:
		scan := b.overflows
		r.endBurst()
		b.began, b.afterScan = now, scan
	case age >= maxBurst, lull && !b.isStart:
		r.endBurst()
	case lull && b.isProvenStart(), grown && b.isProvenStart():
		r.listStart()
	}
	news, r.news = r.news, News{}
	return news
}

// listStart lists the start that is in progress, if it has lines that the list lacks.
func (r *Recorder) listStart() {
	b := &r.burst
	if _, added := WithStart(r.Starts(), b.lines); added {
		b.listed, r.news.Start = len(b.lines), slices.Clone(b.lines)
		b.starts, _ = WithStart(r.starts, r.news.Start)
	}
}

// endBurst lists the burst. One that has overflowed is a scan, even if it was not sequential.
func (r *Recorder) endBurst() {
	switch b := &r.burst; {
	case b.isProvenStart():
		r.listStart()
		var displaced []uint32
		r.starts, _, displaced = withStart(r.starts, b.lines)
		if slices.Equal(r.starts[0], b.lines) {
			r.loads = [maxStarts]startLoad{}
		}
		if len(displaced) <= maxRecentLines { // a longer burst would have been a scan
			r.addRecent(displaced)
		}
	case !b.overflows && !b.afterScan:
		r.addRecent(b.lines)
	}
	r.burst = burst{}
}

func (r *Recorder) addRecent(lines []uint32) {
	if len(lines) == 0 {
		return
	}
	if added := len(lines) - SetOf(lines).count(r.recent); added > 0 {
		r.recent = joinRecent(lines, r.recent)
		r.news.Lines += added
	}
}

// Starts returns List.Starts.
func (r *Recorder) Starts() [][]uint32 {
	if r.burst.listed > 0 {
		return r.burst.starts
	}
	return r.starts
}

// Recent returns List.Recent.
func (r *Recorder) Recent() []uint32 { return r.recent }

// Starting reports whether a host seems to have started lately.
func (r *Recorder) Starting(now time.Time) bool { return now.Sub(r.opened) < maxBurst }

// Missed notes that a read at off waits for the bucket. It returns a start that should be loaded now, or nil.
func (r *Recorder) Missed(now time.Time, off int64) []uint32 {
	if !r.Starting(now) {
		return nil
	}
	for i, s := range r.Starts() {
		if !slices.Contains(s, uint32(off/LineBytes)) {
			continue
		}
		load := &r.loads[i]
		if load.misses++; load.misses < missesToLoad || now.Sub(load.at) < reloadPause {
			return nil
		}
		load.at = now
		return s
	}
	return nil
}
