package cli

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

// bareWait is the value of a --wait that has none. The help shows it as --wait[=DURATION].
const bareWait = "DURATION"

// unlimitedWait is long enough for any wait, and leaves room to add to it.
const unlimitedWait = 100 * 365 * 24 * time.Hour

// waitFlag makes a boolean or a duration flag accept --wait[=DURATION]. A command with a duration
// applies the limit itself. A command with a boolean is cancelled at the limit, by limitWait.
type waitFlag struct {
	pflag.Value
	limit *time.Duration
}

func (c *Env) ExtendWait(cmd *cobra.Command) {
	if f := cmd.Flags().Lookup("wait"); f != nil {
		f.Value, f.NoOptDefVal = waitFlag{f.Value, &c.waitLimit}, bareWait
		f.Usage = "``" + f.Usage // hides the name of the type
	}
}

func (w waitFlag) Set(text string) error {
	var limit time.Duration
	if on, err := strconv.ParseBool(text); text == bareWait || on && (w.Type() == "bool" || text != "1") {
		limit = unlimitedWait
	} else if err != nil || on {
		if limit, err = units.ParseDuration(text); err != nil {
			return err
		}
	}
	if w.Type() != "bool" {
		return w.Value.Set(limit.String())
	}
	if limit < 0 {
		return errors.New("use a time above zero")
	}
	*w.limit = limit
	return w.Value.Set(strconv.FormatBool(limit > 0))
}

// JoinWait rewrites "--wait 5s" as "--wait=5s" for the commands whose --wait is a duration. For the
// others the next word is an argument, such as a snapshot named 1h.
func JoinWait(root *cobra.Command, args []string) []string {
	for i := 0; i+1 < len(args) && args[i] != "--"; i++ {
		if args[i] != "--wait" || !IsDuration(args[i+1]) && !IsDuration(args[i+1]+"s") { // Set explains a missing unit
			continue
		}
		joined := slices.Concat(args[:i], []string{"--wait=" + args[i+1]}, args[i+2:])
		if cmd, _, err := root.Find(joined); err == nil && cmd.Flag("wait") != nil && cmd.Flag("wait").Value.Type() != "bool" {
			args = joined
		}
	}
	return args
}

func IsDuration(text string) bool {
	_, err := units.ParseDuration(text)
	return err == nil
}

// limitWait runs f, and cancels it at the limit of --wait.
func (c *Env) limitWait(ctx context.Context, f func(context.Context) error) error {
	if c.waitLimit == 0 || c.waitLimit == unlimitedWait {
		return f(ctx)
	}
	ctx, cancel := WithTimeout(ctx, c.waitLimit)
	defer cancel()
	err := f(ctx)
	if cause := context.Cause(ctx); err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) && !errors.Is(err, cause) {
		return cause
	}
	return err
}

// WithTimeout is context.WithTimeout with a cause to show to the user.
func WithTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, limit, api.Errorf(api.CodeTimeout, "timed out after %s", units.FormatDuration(limit)))
}
