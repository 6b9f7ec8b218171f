package blocktrace

import (
	"cmp"
	"time"
)

// SlowRead is the least duration of a read that has waited for a bucket 30 ms away.
const SlowRead = 25 * time.Millisecond

// Result describes a replay.
type Result struct {
	// Waits is the longest chain of reads, one after another, that each took SlowRead or more.
	Waits   int
	Elapsed time.Duration
}

// Replay calls read for each read of the trace, with the recorded concurrency and without pauses. It
// stops at the first error.
func (t Trace) Replay(read func(off, n int64) error) (res Result, err error) {
	type outcome struct {
		began, ended time.Time
		err          error
	}
	start, done, inFlight := time.Now(), make(chan outcome), 0
	var chainEnd time.Time
	drain := func(left int) {
		for ; inFlight > left; inFlight-- {
			o := <-done
			if o.ended.Sub(o.began) >= SlowRead && !o.began.Before(chainEnd) {
				res.Waits, chainEnd = res.Waits+1, o.ended
			}
			err = cmp.Or(err, o.err)
		}
	}
	for _, r := range t {
		if drain(r.InFlight); err != nil {
			break
		}
		inFlight++
		go func() {
			began := time.Now()
			err := read(r.Offset, r.Length)
			done <- outcome{began, time.Now(), err}
		}()
	}
	drain(0)
	res.Elapsed = time.Since(start)
	return res, err
}
