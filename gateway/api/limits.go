package api

// Limits bound the load that all initiators together put on a volume. A rate of 0 is unlimited.
type Limits struct {
	MaxIOPS           int64 `json:"max_iops" required:"false"`
	MaxBytesPerSecond int64 `json:"max_bytes_per_second" required:"false"`
	// BurstSeconds is how much unused allowance accumulates, as time at these rates.
	BurstSeconds float64 `json:"burst_seconds" required:"false"`
}

// ChangesLimits reports whether the request sets a limit or the burst.
func (r ChangeVolume) ChangesLimits() bool {
	return r.MaxIOPS != nil || r.MaxBytesPerSecond != nil || r.BurstSeconds != nil
}
