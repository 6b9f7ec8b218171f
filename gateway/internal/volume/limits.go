package volume

import (
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

const (
	defaultBurst = time.Second
	maxBurst     = time.Hour
	// minBandwidth keeps the largest command, 256 MiB, from delaying the next one for hours.
	minBandwidth = 1 << 20
)

// APILimits is limits as the API shows them.
func APILimits(l catalog.Limits) api.Limits {
	return api.Limits{MaxIOPS: l.IOPS, MaxBytesPerSecond: l.BytesPerSecond, BurstSeconds: l.Burst.Seconds()}
}

// ChangedLimits returns l with the changes of a request.
func ChangedLimits(l catalog.Limits, r api.ChangeVolume) (catalog.Limits, error) {
	if l == (catalog.Limits{}) {
		l.Burst = defaultBurst
	}
	if r.MaxIOPS != nil {
		l.IOPS = *r.MaxIOPS
	}
	if r.MaxBytesPerSecond != nil {
		l.BytesPerSecond = *r.MaxBytesPerSecond
	}
	if s := r.BurstSeconds; s != nil {
		if *s < 0.1 || *s > maxBurst.Seconds() {
			return l, api.Errorf(api.CodeInvalid, "invalid burst of %g seconds: use 100ms to 1h", *s)
		}
		l.Burst = time.Duration(*s * float64(time.Second))
	}
	switch {
	case l.IOPS < 0:
		return l, api.Errorf(api.CodeInvalid, "invalid IOPS limit %d: use a positive number, or 0 for none", l.IOPS)
	case l.BytesPerSecond != 0 && l.BytesPerSecond < minBandwidth:
		return l, api.Errorf(api.CodeInvalid, "invalid bandwidth limit of %d bytes per second: use at least 1MiB, or 0 for none", l.BytesPerSecond)
	case l.IOPS > 0 || l.BytesPerSecond > 0:
		return l, nil
	case r.BurstSeconds != nil && r.MaxIOPS == nil && r.MaxBytesPerSecond == nil:
		return l, api.Errorf(api.CodeInvalid, "a burst needs a limit: set --max-iops or --max-bandwidth")
	}
	return catalog.Limits{}, nil
}

// ChangeLimits stores and applies the limits of a request.
func (v *Volume) ChangeLimits(r api.ChangeVolume) error {
	_, err := v.set.Update(func(s *catalog.State) (err error) {
		entry := s.VolumeByID(v.ID)
		if entry == nil {
			return v.errDeleted()
		}
		entry.Limits, err = ChangedLimits(entry.Limits, r)
		return err
	})
	return err
}

// NewLimits returns the limits of a new volume.
func NewLimits(l api.Limits) (catalog.Limits, error) {
	var r api.ChangeVolume
	if l.MaxIOPS != 0 || l.MaxBytesPerSecond != 0 {
		r.MaxIOPS, r.MaxBytesPerSecond = &l.MaxIOPS, &l.MaxBytesPerSecond
	}
	if l.BurstSeconds != 0 {
		r.BurstSeconds = &l.BurstSeconds
	}
	return ChangedLimits(catalog.Limits{}, r)
}
