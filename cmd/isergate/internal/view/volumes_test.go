package view

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestForecastInWords(t *testing.T) {
	p := func(x float64) *float64 { return &x }
	for want, f := range map[string]api.Forecast{
		"all acknowledged writes are in the bucket": {},
		"a loss of this node would lose the last 1h30m; full in 2h5m at this rate, then writes wait (written 1 MiB/s, uploaded 0 B/s)": {
			RPOSeconds: 5400, WriteBytesPerSecond: p(1 << 20), DestageBytesPerSecond: p(0), FullInSeconds: p(7510)},
		"a loss of this node would lose the last 42s; drained in 3 days at this rate (written 0 B/s, uploaded 2 KiB/s)": {
			RPOSeconds: 42.4, WriteBytesPerSecond: p(0), DestageBytesPerSecond: p(2048), DrainedInSeconds: p(3 * 86400)},
		"all acknowledged writes are in the bucket (written 10 B/s, uploaded 10 B/s)": {WriteBytesPerSecond: p(10), DestageBytesPerSecond: p(10), DrainedInSeconds: p(0)},
	} {
		if got := Forecast(f, "this node"); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
	at := time.Date(2026, 11, 30, 18, 0, 0, 0, time.FixedZone("", 3600))
	for want, l := range map[string]api.DestageLimit{
		"unlimited": {},
		"50 MiB/s until 2026-11-30 18:00 +01:00 Europe/Berlin (mon-fri 08:00-18:00)": {BytesPerSecond: 50 << 20, Window: "mon-fri 08:00-18:00", Until: &at, TimeZone: "Europe/Berlin"},
		"unlimited until 2026-11-30 18:00 +01:00":                                    {Until: &at},
	} {
		if got := DestageLimit(l); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}
