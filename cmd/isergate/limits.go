package main

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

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

// limitFlags adds the flags of a volume's limits. The result copies those that were given.
func limitFlags(cmd *cobra.Command) func(*api.ChangeVolume) {
	var bandwidth bandwidthFlag
	var burst time.Duration
	flags := cmd.Flags()
	iops := flags.Int64("max-iops", 0, "limit on reads and writes per second; 0 removes it")
	flags.Var(&bandwidth, "max-bandwidth", "limit on bytes read and written per second, such as 100MiB; 0 removes it")
	flags.Var(newDuration(&burst, 0), "burst", "how much unused allowance accumulates, as time at the limits; 1s at first")
	flags.Lookup("burst").DefValue = "" // an omitted flag changes nothing
	return func(r *api.ChangeVolume) {
		if flags.Changed("max-iops") {
			r.MaxIOPS = iops
		}
		if flags.Changed("max-bandwidth") {
			r.MaxBytesPerSecond = new(int64(bandwidth.Size))
		}
		if flags.Changed("burst") {
			r.BurstSeconds = new(burst.Seconds())
		}
	}
}

// newLimitFlags is limitFlags for a command that creates a volume.
func newLimitFlags(cmd *cobra.Command) func() api.Limits {
	given := limitFlags(cmd)
	for _, name := range []string{"max-iops", "max-bandwidth"} {
		flag := cmd.Flags().Lookup(name)
		flag.Usage = strings.TrimSuffix(flag.Usage, "; 0 removes it")
	}
	return func() (l api.Limits) {
		r := api.ChangeVolume{MaxIOPS: new(int64), MaxBytesPerSecond: new(int64), BurstSeconds: new(float64)}
		given(&r)
		return api.Limits{MaxIOPS: *r.MaxIOPS, MaxBytesPerSecond: *r.MaxBytesPerSecond, BurstSeconds: *r.BurstSeconds}
	}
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
