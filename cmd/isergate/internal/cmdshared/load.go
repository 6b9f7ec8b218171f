package cmdshared

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

// loadMeasures are what --sort ranks by.
var loadMeasures = map[string]func(api.Load) float32{
	"iops":       func(l api.Load) float32 { return l.ReadIOPS + l.WriteIOPS },
	"throughput": func(l api.Load) float32 { return l.ReadBytesPerSecond + l.WriteBytesPerSecond },
	"latency":    func(l api.Load) float32 { return l.LatencySeconds },
}

// SortFlag is a key of loadMeasures, or empty.
type SortFlag struct {
	Measure string
	choices []string
}

func AddSortFlag(cmd *cobra.Command, choices ...string) *SortFlag {
	f := &SortFlag{choices: choices}
	cmd.Flags().Var(f, "sort", "show the load of the last 15 seconds, highest first: "+view.List(choices))
	_ = cmd.RegisterFlagCompletionFunc("sort", cobra.FixedCompletions(choices, cobra.ShellCompDirectiveNoFileComp)) // the flag exists
	return f
}

func (f *SortFlag) String() string { return f.Measure }
func (*SortFlag) Type() string     { return "MEASURE" }

func (f *SortFlag) Set(text string) error {
	if f.Measure = strings.ToLower(text); !slices.Contains(f.choices, f.Measure) {
		return fmt.Errorf("use one of %s", view.List(f.choices))
	}
	return nil
}

func (f *SortFlag) Compare(a, b api.Load) int {
	return cmp.Compare(loadMeasures[f.Measure](b), loadMeasures[f.Measure](a))
}

const LoadHeads = "READ IOPS\tWRITE IOPS\tREAD\tWRITE"

func LoadCells(l api.Load) string {
	return fmt.Sprintf("%.0f\t%.0f\t%s/s\t%s/s", l.ReadIOPS, l.WriteIOPS, view.Size(int64(l.ReadBytesPerSecond)), view.Size(int64(l.WriteBytesPerSecond)))
}

// LatencyCell shows seconds as milliseconds, or a dash for none.
func LatencyCell(seconds float32) string {
	if seconds == 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f ms", 1000*seconds)
}
