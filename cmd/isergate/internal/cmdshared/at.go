package cmdshared

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

const AtHelp = `TIME is "2026-12-26 13:05:30" or 13:05 in the local zone, RFC 3339, or an age such as "10m ago".
The state is the last one uploaded up to TIME, and is crash-consistent. See "isergate volume history".`

// AtFlag is a time in a volume's history.
type AtFlag struct {
	text  string
	Given bool
}

func AddAtFlag(cmd *cobra.Command) *AtFlag {
	f := new(AtFlag)
	cmd.Flags().Var(f, "at", "use the state at this time in the volume's history")
	return f
}

func (f *AtFlag) String() string { return f.text }
func (*AtFlag) Type() string     { return "TIME" }

func (f *AtFlag) Set(text string) error {
	f.text, f.Given = text, true
	_, err := units.ParseTime(text, time.Now())
	return err
}

// In returns the time, or nil if the flag was not given. An age counts back from the clock of the
// volume's owner, which dates the writes.
func (f *AtFlag) In(v api.Volume) (*time.Time, error) {
	if !f.Given {
		return nil, nil
	}
	now := time.Now()
	if !v.History.End.IsZero() {
		now = v.History.End.Local()
	}
	at, err := units.ParseTime(f.text, now)
	return &at, err
}
