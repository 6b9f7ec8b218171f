package rules

import (
	"errors"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

func TestRequire(t *testing.T) {
	for level, f := range map[uint8]Feature{3: Snapshots, 4: Protection, 5: Receipts} {
		if err := Require(&catalog.State{Level: level}, Limits, f); err != nil {
			t.Error(err)
		}
		err := Require(&catalog.State{Level: level - 1}, Limits, f)
		if api.ReasonOf(err) != api.ReasonUpgradeIncomplete || !errors.Is(err, catalog.ErrUpgrade) {
			t.Errorf("%s below level %d: %v", f.name, level, err)
		}
	}
}
