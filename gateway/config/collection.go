package config

import (
	"cmp"
	"time"
)

// GC configures garbage collection in the buckets.
type GC struct {
	// Manual leaves collection to "isergate volume gc".
	Manual bool `yaml:"manual"`
	// Grace is how long an object is kept after it has become garbage.
	Grace time.Duration `yaml:"grace"`
	// MinAge is the store's minimum storage duration or lock period. It replaces the detected one.
	MinAge time.Duration `yaml:"min_age"`
	// KeepsDeleted declares a versioned bucket without expiry, where that cannot be detected.
	KeepsDeleted bool `yaml:"keeps_deleted"`
	// KeepTombstones is the least time for which a purged volume's fences and tombstones stay.
	KeepTombstones time.Duration `yaml:"keep_tombstones"`
}

// Scrub configures the background check of the buckets.
type Scrub struct {
	Disabled bool `yaml:"disabled"`
	// Interval is the time between two checks that a volume's objects exist.
	Interval time.Duration `yaml:"interval"`
	// ReadPeriod is the time in which all data is read once, unless NoReads is set.
	ReadPeriod time.Duration `yaml:"read_period"`
	NoReads    bool          `yaml:"no_reads"`
	// RecoveryInterval is the time between a volume's automatic recovery checks. NoReads stops them.
	RecoveryInterval time.Duration `yaml:"recovery_interval"`
}

func (c *Config) completeCollection(fault faultFunc) {
	const day = 24 * time.Hour
	duration := func(d *time.Duration, key string, usual, least time.Duration) {
		if *d = cmp.Or(*d, usual); *d < least || *d > 36500*day {
			fault(key, "%s is outside %s to 100 years", *d, least)
		}
	}
	if c.DeletionDelay != 0 && (c.DeletionDelay < time.Second || c.DeletionDelay > 3650*day) {
		fault("deletion_delay", "%s is outside 1s to 3650d", c.DeletionDelay)
	}
	duration(&c.GC.Grace, "gc.grace", 15*time.Minute, 0)
	duration(&c.GC.MinAge, "gc.min_age", 0, 0)
	duration(&c.GC.KeepTombstones, "gc.keep_tombstones", 7*day, time.Minute)
	duration(&c.Scrub.Interval, "scrub.interval", day, time.Second)
	duration(&c.Scrub.ReadPeriod, "scrub.read_period", 90*day, time.Second)
	duration(&c.Scrub.RecoveryInterval, "scrub.recovery_interval", 7*day, time.Second)
}
