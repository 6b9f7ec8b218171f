package api

import (
	"fmt"
	"time"

	"github.com/isergate/isergate/gateway/units"
)

// Discarded describes the acknowledged writes that are lost if the volume is deleted now with Lost.
func (v Volume) Discarded() string {
	amount := units.Size(v.DirtyBytes).Human() + " not yet uploaded"
	if v.OldestDirty != nil {
		amount += ", written since " + v.OldestDirty.UTC().Format(time.RFC3339)
	}
	switch {
	case v.State == "standby" || v.State == "opening" || v.Epoch == 0:
		return fmt.Sprintf("an unknown amount, because no node served the volume (this node knew of %s)", amount)
	case v.DirtyBytes == 0:
		return "nothing, because every acknowledged write was uploaded"
	}
	return amount
}
