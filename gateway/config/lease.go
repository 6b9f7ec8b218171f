package config

import (
	"cmp"
	"time"
)

// The default and the bounds of cluster.lease. A shorter lease would expire during ordinary disk
// syncs. Up to the maximum, a failover ends within the default of cache.command_wait.
const (
	DefaultLease = 4 * time.Second
	MinLease     = time.Second
	MaxLease     = 15 * time.Second
)

// RecommendedLease is the lease that "isergate init" gives a new site. A lease of 1 s would shorten a
// failover by a second, but double what an idle node writes, and halve the stall that goes unnoticed.
const RecommendedLease = 2 * time.Second

// InitLease is the lease that "isergate init" wrote in release 0.6.0.
//
// Deprecated: use RecommendedLease.
const InitLease = time.Second

func (c *Cluster) completeLease(fault faultFunc) {
	if c.Lease = cmp.Or(c.Lease, DefaultLease); c.Lease < MinLease || c.Lease > MaxLease {
		fault("cluster.lease", "%v is out of range: use %v to %v", c.Lease, MinLease, MaxLease)
	}
}

// Heartbeat returns Raft's election timeout, which the lease must outlast four times. A long lease
// does not slow elections down.
func (c *Cluster) Heartbeat() time.Duration { return min(c.Lease, DefaultLease) / 4 }
