package report

import (
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// worst joins the forecasts of a node's volumes: the largest loss, all rates, the first budget that is full, and the end of the last drain, which is unknown if that
// of one volume is.
func worst(volumes []api.Volume) api.Forecast {
	var all api.Forecast
	add := func(to **float64, x *float64, join func(a, b float64) float64) {
		if x == nil {
			return
		}
		y := *x
		if *to != nil {
			y = join(**to, y)
		}
		*to = &y
	}
	sum := func(a, b float64) float64 { return a + b }
	drains := true
	for _, v := range volumes {
		f := v.Forecast
		all.RPOSeconds = max(all.RPOSeconds, f.RPOSeconds)
		add(&all.WriteBytesPerSecond, f.WriteBytesPerSecond, sum)
		add(&all.DestageBytesPerSecond, f.DestageBytesPerSecond, sum)
		add(&all.FullInSeconds, f.FullInSeconds, func(a, b float64) float64 { return min(a, b) })
		add(&all.DrainedInSeconds, f.DrainedInSeconds, func(a, b float64) float64 { return max(a, b) })
		drains = drains && f.DrainedInSeconds != nil
	}
	if !drains {
		all.DrainedInSeconds = nil
	}
	return all
}

// destageLimit is the same, for people.
func (a *Service) destageLimit() api.DestageLimit {
	limit := a.opt.Destage().At(time.Now())
	out := api.DestageLimit{BytesPerSecond: int64(limit.Rate), Window: limit.Window}
	if len(a.opt.Destage().Windows) > 0 {
		out.Until, out.TimeZone = &limit.Until, a.opt.Destage().TimeZone
	}
	return out
}
