package volumecmd

import (
	"fmt"
	"io"

	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func limitsOf(l api.Limits) string {
	var parts []string
	if l.MaxIOPS > 0 {
		parts = append(parts, fmt.Sprintf("%d IOPS", l.MaxIOPS))
	}
	if l.MaxBytesPerSecond > 0 {
		parts = append(parts, view.Size(l.MaxBytesPerSecond)+"/s")
	}
	if parts == nil {
		return "none"
	}
	return fmt.Sprintf("%s, burst %gs", view.List(parts), l.BurstSeconds)
}

func printLimits(w io.Writer, v api.Volume) {
	if v.Limits != (api.Limits{}) {
		view.Row(w, "Limits", fmt.Sprintf("%s; throttled for %.0fs so far", limitsOf(v.Limits), v.ThrottledSeconds))
	}
}
