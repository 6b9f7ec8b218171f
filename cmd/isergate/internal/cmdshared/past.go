package cmdshared

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/units"
)

const PastHelp = `--at reads a versioned S3 bucket as it was at TIME by the store's clock, before later deletions and
overwrites. TIME is "2026-12-26 13:05:30" or 13:05 in the local zone, RFC 3339, or an age such as "10m ago".`

// pastFlag is a time in a bucket's past. It is zero unless the flag is given.
type pastFlag time.Time

func AddPastFlag(cmd *cobra.Command, at *time.Time) {
	cmd.Flags().Var((*pastFlag)(at), "at", "read a versioned bucket as it was at this time")
}

func (*pastFlag) Type() string { return "TIME" }

func (f *pastFlag) String() string {
	if time.Time(*f).IsZero() {
		return ""
	}
	return view.Exactly(time.Time(*f))
}

func (f *pastFlag) Set(text string) error {
	at, err := units.ParseTime(text, time.Now())
	if *f = pastFlag(at); err == nil && at.IsZero() { // it would select the present
		return errors.New("the time is out of reach")
	}
	return err
}
