package config

import (
	"strings"
	"testing"
)

func TestInvalidPrices(t *testing.T) {
	for _, setting := range []string{"egress_per_gib: -1", "egress_per_gib: $0.09", "egress_per_gib: 0,09", "put_per_thousand: NaN", "storage_per_gib: Inf", "currency: <b>"} {
		c, _, faults := Parse([]byte("data_dir: /d\ncost:\n  " + setting))
		key, _, _ := strings.Cut(setting, ":")
		if faults = append(faults, c.Complete()...); len(faults) != 1 || faults[0].Key != "cost."+key {
			t.Errorf("%s: %v", setting, faults)
		}
	}
}
