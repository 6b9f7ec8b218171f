package tier

import (
	"slices"
	"time"

	"github.com/isergate/isergate/cache/readcache"
)

const (
	// waitBytes is what one wait for the bucket is worth, in bytes downloaded for nothing.
	waitBytes = 256 << 10
	// maxCredit is the most that a volume can save, and what it begins with.
	maxCredit = 64 << 20
	// maxOverdraft is the most that it can borrow against free space in the cache.
	maxOverdraft = 512 << 20
	// freeFactor multiplies waitBytes and maxOverdraft where downloads are free.
	freeFactor = 2
	// lapseTime is the time in which the largest possible debt lapses.
	lapseTime = 12 * time.Hour
)

// credit pays for a volume's speculation, both read-ahead and fetches around misses. Tier.hostMu guards it.
type credit struct {
	spent  int64     // bytes, less what good guesses have earned; never negative
	lapsed time.Time // when time last reduced spent

	// As of the last miss.
	limit, overdraft int64
	free             bool // downloads

	misses  [4]int64 // the offsets of the latest
	overlap float64  // moving average of the other reads that were waiting at a miss
}

// setTerms adapts the credit to the cache and the prices. A debt beyond them lapses at once, and the rest
// with time, because a volume that does not speculate could hardly repay it.
func (c *credit) setTerms(now time.Time, cache readcache.DiskUsage, freeDownloads bool) {
	c.free = freeDownloads
	c.limit = min((cache.Capacity-cache.Pinned)/8, maxCredit)
	c.overdraft = min(max(cache.Capacity-cache.Used-maxCredit, 0), c.scaled(maxOverdraft))
	most := c.limit + c.overdraft
	c.spent = min(c.spent, most)
	if passed := min(now.Sub(c.lapsed), lapseTime); passed >= time.Minute {
		c.spent = max(c.spent-most*int64(passed/time.Second)/int64(lapseTime/time.Second), 0)
		c.lapsed = now
	}
}

func (c *credit) scaled(bytes int64) int64 {
	if c.free {
		return bytes * freeFactor
	}
	return bytes
}

// earn rewards a read that has found so many speculated lines: it refunds them, and pays for the wait
// that they saved. Small reads therefore earn far more per byte than large ones.
func (c *credit) earn(lines int64) {
	c.spent = max(c.spent-lines*lineBytes-c.scaled(waitBytes), 0)
}

// noteMiss refunds a line for a miss that a guess would have saved, so that a volume without credit can recover.
func (c *credit) noteMiss(off int64, othersWaiting int32) {
	c.overlap += (float64(othersWaiting) - c.overlap) / 8
	near := func(other int64) bool {
		return other/aroundBytes == off/aroundBytes && other/lineBytes != off/lineBytes
	}
	if slices.ContainsFunc(c.misses[:], near) {
		c.spent = max(c.spent-lineBytes, 0)
	}
	copy(c.misses[1:], c.misses[:])
	c.misses[0] = off
}

// window returns how far to read ahead of a reader that has read run bytes in sequence. Most runs are
// small files, so the window begins small and then grows faster than the run. Half of the run counts as
// credit, but the overdraft does not: a single wrong guess could use it up.
func (c *credit) window(run int64) int64 {
	const least, equalAt = 256 << 10, 8 << 20
	run = min(run, 1<<30)
	return max(least, min(run*run/equalAt, run/2+max(c.limit-c.spent, 0))) / lineBytes * lineBytes
}

// guessBudget says what a fetch around a miss may do.
type guessBudget struct {
	bytes      int64 // the largest region that the credit pays for
	concurrent bool  // the volume's misses usually overlap
	displaces  bool  // a guess evicts data that would cost money to fetch again
}

// budgetAt notes a miss. The region shrinks with the credit, because the nearest lines are the best guesses.
func (t *Tier) budgetAt(off int64) guessBudget {
	usage, free := t.node.Usage(), t.freeDownloads()
	t.hostMu.Lock()
	defer t.hostMu.Unlock()
	c := &t.credit
	c.setTerms(time.Now(), usage, free)
	c.noteMiss(off, t.waiting.Load()-1)
	left := c.limit + c.overdraft - c.spent
	return guessBudget{
		bytes:      max(left/16, min(left, minAround)),
		concurrent: c.overlap > 0.5,
		displaces:  !free && usage.Capacity-usage.Used < c.limit,
	}
}

// egress is a recent answer of Host.FreeDownloads, which is too slow for every miss.
type egress struct {
	free bool
	at   time.Time
}

func (t *Tier) freeDownloads() bool {
	e := t.egress.Load()
	if e == nil || time.Since(e.at) > time.Minute {
		e = &egress{t.host.FreeDownloads(), time.Now()}
		t.egress.Store(e)
	}
	return e.free
}

// spend charges the credit for downloads.
func (t *Tier) spend(bytes int64) {
	t.hostMu.Lock()
	defer t.hostMu.Unlock()
	t.credit.spent += bytes
}

// goodGuesses returns how many speculated lines were read since the last call.
func (t *Tier) goodGuesses() int64 {
	n := t.disk.TakeGoodGuesses()
	if s := t.image(); s != nil {
		n += s.disk.TakeGoodGuesses()
	}
	return n
}
