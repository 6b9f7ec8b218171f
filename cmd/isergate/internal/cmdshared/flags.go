package cmdshared

import (
	"fmt"
	"regexp"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
)

// BandwidthFlag is a rate, or a size that stands for one per second.
type BandwidthFlag struct{ cli.SizeFlag }

var ambiguousBits = regexp.MustCompile(`^(.*[kKmMgG])b(/s)?$`)

func (b *BandwidthFlag) Set(text string) error {
	if m := ambiguousBits.FindStringSubmatch(text); m != nil {
		return fmt.Errorf("write %sB/s for bytes, or %[1]sbit/s for bits", m[1])
	}
	if b.SizeFlag.Set(text) == nil {
		return nil
	}
	rate, err := config.ParseRate(text)
	b.Size = units.Size(rate)
	return err
}

// LocalFlag is on by default for JSON, because scripts for earlier releases expect one node's list.
func LocalFlag(c *cli.Env, cmd *cobra.Command) func() bool {
	local := cmd.Flags().Bool("local", false, "list only those of the node that answers; JSON does so unless --local=false is given")
	return func() bool {
		if cmd.Flags().Changed("local") {
			return *local
		}
		return c.Output == "json"
	}
}
