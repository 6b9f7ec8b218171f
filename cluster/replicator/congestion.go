package replicator

import "time"

// lagFactor is how many times longer than the fastest replica another one may take.
const lagFactor = 4

// congestion notices that hosts write faster than the replicas' disks take it. Every replica then
// answers late. Dropping one would cost a copy, and writes would still wait for the other. The volumes
// of a node share the queues, so the lag of one counts for all.
type congestion struct {
	lag  time.Duration // the longest recent one that all replicas of a volume had
	seen time.Time
}

func (c *congestion) observe(now time.Time, lag time.Duration) {
	if lagFactor*lag >= c.tolerance(now) {
		c.lag, c.seen = lag, now
	}
}

// tolerance returns how long a replica may take to answer. A lag counts for that long too.
func (c *congestion) tolerance(now time.Time) time.Duration {
	if d := lagFactor * c.lag; now.Sub(c.seen) <= d {
		return d
	}
	return 0
}
