package cmdshared

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func TestFollowPrintsEachEventOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		event := func(second int64, text, volume string) api.Event {
			return api.Event{Time: time.Unix(second, 0), Text: text, Volume: volume}
		}
		// The gateway restarts, a volume is renamed, and another node's event arrives late.
		replies := [][]api.Event{nil, nil, {event(1, "a", "new"), event(3, "c", "")}, {event(2, "b", ""), event(3, "c", ""), event(4, "c", "")}}
		ctx, interrupt := context.WithCancel(t.Context())
		var stdout, stderr strings.Builder
		err := followEvents(ctx, (&cli.Env{Stdout: &stdout, Stderr: &stderr}), []api.Event{event(1, "a", "old")}, func() (reply []api.Event, _ error) {
			if reply, replies = replies[0], replies[1:]; len(replies) == 0 {
				interrupt()
			} else if reply == nil {
				return nil, api.Errorf(api.CodeUnavailable, "down")
			}
			return reply, nil
		}, func(e api.Event) string { return e.Text })
		if err != nil || stdout.String() != "a\nc\nb\nc\n" || stderr.String() != "isergate: warning: down; retrying\n" {
			t.Errorf("%v, %q, %q", err, &stdout, &stderr)
		}
	})
}

func TestParseSince(t *testing.T) {
	now := time.Date(2026, 11, 30, 18, 0, 0, 0, time.FixedZone("", 3600))
	for text, age := range map[string]time.Duration{
		"2d": 48 * time.Hour, "-5m": 5 * time.Minute, "2026-11-30": 18 * time.Hour, "2026-11-30 17:30": 30 * time.Minute, "2026-11-30T16:00:00Z": time.Hour,
	} {
		if at, err := parseSince(text, now); err != nil || now.Sub(at) != age {
			t.Errorf("%s: %v, %v", text, at, err)
		}
	}
}

func FuzzParseSince(f *testing.F) {
	f.Add("2026-11-30 17:30")
	f.Fuzz(func(t *testing.T, text string) {
		now := time.Now()
		if at, err := parseSince(text, now); cli.IsDuration(text) && (err != nil || at.After(now)) {
			t.Errorf("the age %q is %v, %v", text, at, err)
		}
	})
}
