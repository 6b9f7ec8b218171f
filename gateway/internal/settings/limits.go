package settings

import (
	"cmp"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/units"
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

// changedLimits returns l with the changes of a request.
func changedLimits(l catalog.Limits, r api.ChangeVolume) (catalog.Limits, error) {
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

func mergeLimits(m *Merge, v *catalog.Volume, x api.ExportedVolume) error {
	l := x.Limits
	if l == (api.Limits{}) || l == APILimits(v.Limits) {
		return nil
	}
	m.MaxIOPS, m.MaxBytesPerSecond, m.BurstSeconds = &l.MaxIOPS, &l.MaxBytesPerSecond, &l.BurstSeconds
	m.set("--max-iops %d --max-bandwidth %s --burst %gs", l.MaxIOPS, units.Size(l.MaxBytesPerSecond), l.BurstSeconds)
	_, err := changedLimits(v.Limits, m.ChangeVolume)
	return cmp.Or(err, rules.Require(m.state, rules.Limits))
}
