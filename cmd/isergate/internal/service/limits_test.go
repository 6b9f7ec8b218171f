package service

import (
	"testing"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
)

func TestLimitsFollowTheSizes(t *testing.T) {
	const gib = units.GiB
	for _, c := range []struct {
		cache, memory, machine units.Size
		low, files             string
	}{
		{4 * gib, gib, 2 * gib, "2G", "524288"},
		{2 * units.TiB, 32 * gib, 256 * gib, "64G", "524288"},
		{2 * units.TiB, 16 * gib, 32 * gib, "24G", "524288"},
		{12 * units.TiB, 192 * gib, 512 * gib, "384G", "790528"},
	} {
		settings := &config.Config{DataDir: Home, Memory: c.memory, Cache: config.Cache{ReadCache: c.cache}}
		settings.Complete()
		limits := LimitsFor(settings, c.machine)
		text, err := shippedUnit("").dropIn([]string{Home}, limits)
		u := shippedUnit(text)
		if err != nil || u.value("MemoryLow") != c.low || u.value("LimitNOFILE") != c.files || (text == "") != (limits == shippedLimits) {
			t.Errorf("%+v: %+v, %v\n%s", c, limits, err, text)
		}
	}
}
