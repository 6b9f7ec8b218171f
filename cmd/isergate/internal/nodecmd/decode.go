package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/interrupt"
)

// pageLimit is more than any dump of a page that has at most 64 KiB.
const pageLimit = 1 << 20

func DecodeCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "decode [FILE]", Short: "Decode a LUN's persistence pages: VPD page C0h, log page 36h", Args: cobra.MaximumNArgs(1),
		Long: `Decode a LUN's persistence pages: policy, write cache, epoch, generation and watermarks.

The page is read from a file, or from standard input without one or with "-": raw bytes or a hex dump. No
gateway is needed. On an initiator with sg3-utils:

    sg_vpd --page=0xc0 --raw /dev/sdX | isergate decode
    sg_logs --page=0x36 -H /dev/sdX | isergate decode

VPD page C0h, integers big-endian, times in milliseconds since 1970-01-01 UTC, 0 for never:

     0-3  00h, C0h, length 92    4  version, 1
       5  acknowledge level      6  flush level: 1 memory, 2 local, 3 quorum, 4 object
       7  on-unmet: 0 block, 1 error, 2 degrade
       8  flags: bit 0, the durability is met; bit 1, WCE
   16-23  epoch
   24-31  generation
   32-95  acked, local, quorum, object: LSN 8 bytes, time 8 bytes

Log page 36h has the same in parameters: 0000h acknowledge level, flush level, on-unmet, flags; 0001h epoch; 0002h generation;
0010h to 0013h acked, local, quorum, object: LSN 8 bytes, time 8 bytes.`,
	}
	cmd.RunE = c.Does(func(_ context.Context, args []string) error {
		in := io.Reader(os.Stdin)
		if len(args) > 0 && args[0] != "-" {
			file, err := interrupt.Open(args[0])
			if err != nil {
				return api.Errorf(api.CodeInvalid, "%w", err)
			}
			defer file.Close()
			in = file
		}
		input, err := interrupt.ReadAll(in, pageLimit)
		if err != nil {
			return err
		}
		page, err := gateway.ReadPersistencePage(input)
		if err != nil {
			if errors.Is(err, gateway.ErrNoDump) {
				err = fmt.Errorf("%w: give the page's bytes, or the output of sg_vpd or sg_logs with -H", err)
			}
			return api.Errorf(api.CodeInvalid, "%w", err)
		}
		return c.Print(page, func(w io.Writer) { printPage(w, page) })
	})
	return cmd
}

func printPage(w io.Writer, p gateway.PersistencePage) {
	cache := "off: every write reaches the flush level before GOOD"
	if p.WriteCache {
		cache = "on: a write may be acknowledged below the flush level"
	}
	view.Row(w, "Policy", fmt.Sprintf("ack=%s flush=%s on-unmet=%s", p.Policy.Ack, p.Policy.Flush, p.Policy.OnUnmet))
	view.Row(w, "Write cache", cache)
	view.Row(w, "Durability met", view.Yes(p.ContractMet))
	view.Row(w, "Epoch, generation", fmt.Sprintf("%d, %d", p.Epoch, p.Generation))
	view.PrintWatermarks(w, p.Watermarks)
}
