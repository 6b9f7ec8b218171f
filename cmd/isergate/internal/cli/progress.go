package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

// rateWindow is how far back a rate is averaged.
const rateWindow = 15 * time.Second

// Reading is one observation of a long task.
type Reading struct {
	Text string // the progress in words; empty shows nothing
	Done int64  // a counter that grows with the work, for the rate
	Left int64  // the work that remains, for the time left; 0 if unknown
	Unit string // of both: "bytes" or a plural noun; empty if the task has no measure
}

// Backlog is the reading of a task that ends when a number of bytes has fallen to zero.
func Backlog(text string, bytes int64) Reading {
	return Reading{Text: text, Done: -bytes, Left: bytes, Unit: "bytes"}
}

// Meter calls read every second until stop is called, and shows the reading with its rate and time
// left. A terminal gets one updating line; other outputs get a line whenever the text changes.
func (c *Env) Meter(read func() Reading) (stop func()) {
	done, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		defer c.ShowLine("")
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		var history rateHistory
		for last := ""; ; {
			select {
			case <-done:
				return
			case <-tick.C:
			}
			r := read()
			line := history.describe(time.Now(), r)
			if !c.ShowLine(line) && r.Text != "" && r.Text != last {
				c.report("progress", line, line+"\n")
				last = r.Text
			}
		}
	}()
	return func() {
		close(done)
		<-ended
	}
}

// Progress is meter for a task without a measure.
func (c *Env) Progress(line func() string) (stop func()) {
	return c.Meter(func() Reading { return Reading{Text: line()} })
}

// rateHistory holds the readings of the last rateWindow, oldest first.
type rateHistory []timedReading

type timedReading struct {
	at time.Time
	Reading
}

// beginsPhase reports whether the counter has restarted. A backlog that grows is not a new phase.
func (r Reading) beginsPhase(previous Reading) bool {
	return r.Unit != previous.Unit || r.Done < previous.Done && previous.Done >= 0
}

// describe adds a reading, and returns its text with the rate and time left, where they are known.
func (h *rateHistory) describe(now time.Time, r Reading) string {
	if n := len(*h); n > 0 && r.beginsPhase((*h)[n-1].Reading) {
		*h = nil
	}
	*h = append(*h, timedReading{now, r})
	for len(*h) > 2 && now.Sub((*h)[1].at) >= rateWindow {
		*h = (*h)[1:]
	}
	first := (*h)[0]
	if r.Text == "" || r.Unit == "" || r.Done <= first.Done {
		return r.Text
	}
	rate := float64(r.Done-first.Done) / now.Sub(first.at).Seconds()
	text := fmt.Sprintf("%s, %.1f %s/s", r.Text, rate, r.Unit)
	if r.Unit == "bytes" {
		text = fmt.Sprintf("%s, %s/s", r.Text, view.Size(int64(rate)))
	}
	if seconds := max(1, float64(r.Left)/rate); r.Left > 0 && seconds < (365*24*time.Hour).Seconds() {
		text += ", " + view.Duration(&seconds) + " left"
	}
	return text
}

// ReadingOf describes an operation, after a prefix.
func ReadingOf(prefix string, op api.Operation) Reading {
	return Reading{Text: prefix + view.ProgressOf(op), Done: op.Done, Left: max(0, op.Total-op.Done), Unit: op.Unit}
}

// Follow shows the progress of the running operation of a kind on a volume, or on none. While the
// gateway reports none, as an older release does, it shows only the time passed.
func (c *Env) Follow(ctx context.Context, node *api.Client, kind, volume string) (stop func()) {
	began, prefix := time.Now(), strings.TrimSpace(kind+" "+volume)+": "
	return c.Meter(func() Reading {
		all, _ := node.Operations(ctx) // the command itself reports a failure
		r := Reading{Text: prefix + "running"}
		for _, op := range all.Items {
			if op.Kind == kind && op.State == "running" && (op.Volume == volume || op.VolumeUUID == volume) {
				r = ReadingOf(prefix+strings.TrimPrefix(op.Phase+", ", ", "), op)
			}
		}
		if passed := time.Since(began).Truncate(5 * time.Second); passed > 0 {
			r.Text += ", for " + passed.String()
		}
		return r
	})
}
