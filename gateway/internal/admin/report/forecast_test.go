package report

import (
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/volume"
)

// What cannot be said is null, and a node is as well off as the volume that is worst off.
func TestForecastOfANode(t *testing.T) {
	with := func(f cache.Forecast) api.Volume { return api.Volume{Forecast: volume.APIForecast(f)} }
	unknown := with(cache.Forecast{WriteRate: cache.Unknown, DestageRate: cache.Unknown, FullIn: cache.Unknown, DrainedIn: cache.Unknown})
	if f := unknown.Forecast; f != (api.Forecast{}) {
		t.Errorf("%+v", f)
	}
	away := with(cache.Forecast{RPO: time.Hour, WriteRate: 10, FullIn: time.Minute, DrainedIn: cache.Unknown})
	drains := with(cache.Forecast{RPO: time.Minute, WriteRate: 5, DestageRate: 20, FullIn: cache.Unknown, DrainedIn: time.Second})
	idle := with(cache.Forecast{FullIn: 2 * time.Minute})
	is := func(p *float64, want float64) bool { return p != nil && *p == want }
	all := []api.Volume{unknown, away, drains, idle}
	for range all {
		all = append(all[1:], all[0]) // the order makes no difference
		f := worst(all)
		if f.RPOSeconds != 3600 || !is(f.WriteBytesPerSecond, 15) || !is(f.DestageBytesPerSecond, 20) || !is(f.FullInSeconds, 60) || f.DrainedInSeconds != nil {
			t.Errorf("%+v", f)
		}
	}
	if f := worst([]api.Volume{drains, idle}); !is(f.DrainedInSeconds, 1) {
		t.Errorf("%+v", f)
	}
	if *away.Forecast.FullInSeconds != 60 {
		t.Error("a volume's own forecast was changed")
	}
}
