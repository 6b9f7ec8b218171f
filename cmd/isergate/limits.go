package main

import (
	"fmt"
	"io"
	"regexp"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
)

// bandwidthFlag is a rate, or a size that stands for one per second.
type bandwidthFlag struct{ sizeFlag }

var ambiguousBits = regexp.MustCompile(`^(.*[kKmMgG])b(/s)?$`)

func (b *bandwidthFlag) Set(text string) error {
	if m := ambiguousBits.FindStringSubmatch(text); m != nil {
		return fmt.Errorf("write %sB/s for bytes, or %[1]sbit/s for bits", m[1])
	}
	if b.sizeFlag.Set(text) == nil {
		return nil
	}
	rate, err := config.ParseRate(text)
	b.Size = units.Size(rate)
	return err
}

func limitsOf(l api.Limits) string {
	var parts []string
	if l.MaxIOPS > 0 {
		parts = append(parts, fmt.Sprintf("%d IOPS", l.MaxIOPS))
	}
	if l.MaxBytesPerSecond > 0 {
		parts = append(parts, size(l.MaxBytesPerSecond)+"/s")
	}
	if parts == nil {
		return "none"
	}
	return fmt.Sprintf("%s, burst %gs", list(parts), l.BurstSeconds)
}

func printLimits(w io.Writer, v api.Volume) {
	if v.Limits != (api.Limits{}) {
		row(w, "Limits", fmt.Sprintf("%s; throttled for %.0fs so far", limitsOf(v.Limits), v.ThrottledSeconds))
	}
}
