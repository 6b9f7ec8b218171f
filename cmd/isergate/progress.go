package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// rateWindow is how far back a rate is averaged.
const rateWindow = 15 * time.Second

// reading is one observation of a long task.
type reading struct {
	text string // the progress in words; empty shows nothing
	done int64  // a counter that grows with the work, for the rate
	left int64  // the work that remains, for the time left; 0 if unknown
	unit string // of both: "bytes" or a plural noun; empty if the task has no measure
}

// backlog is the reading of a task that ends when a number of bytes has fallen to zero.
func backlog(text string, bytes int64) reading {
	return reading{text: text, done: -bytes, left: bytes, unit: "bytes"}
}

// meter calls read every second until stop is called, and shows the reading with its rate and time
// left. A terminal gets one updating line; other outputs get a line whenever the text changes.
func (c *cli) meter(read func() reading) (stop func()) {
	done, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		defer c.showLine("")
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
			if !c.showLine(line) && r.text != "" && r.text != last {
				c.report("progress", line, line+"\n")
				last = r.text
			}
		}
	}()
	return func() {
		close(done)
		<-ended
	}
}

// progress is meter for a task without a measure.
func (c *cli) progress(line func() string) (stop func()) {
	return c.meter(func() reading { return reading{text: line()} })
}

// rateHistory holds the readings of the last rateWindow, oldest first.
type rateHistory []timedReading

type timedReading struct {
	at time.Time
	reading
}

// beginsPhase reports whether the counter has restarted. A backlog that grows is not a new phase.
func (r reading) beginsPhase(previous reading) bool {
	return r.unit != previous.unit || r.done < previous.done && previous.done >= 0
}

// describe adds a reading, and returns its text with the rate and time left, where they are known.
func (h *rateHistory) describe(now time.Time, r reading) string {
	if n := len(*h); n > 0 && r.beginsPhase((*h)[n-1].reading) {
		*h = nil
	}
	*h = append(*h, timedReading{now, r})
	for len(*h) > 2 && now.Sub((*h)[1].at) >= rateWindow {
		*h = (*h)[1:]
	}
	first := (*h)[0]
	if r.text == "" || r.unit == "" || r.done <= first.done {
		return r.text
	}
	rate := float64(r.done-first.done) / now.Sub(first.at).Seconds()
	text := fmt.Sprintf("%s, %.1f %s/s", r.text, rate, r.unit)
	if r.unit == "bytes" {
		text = fmt.Sprintf("%s, %s/s", r.text, size(int64(rate)))
	}
	if seconds := max(1, float64(r.left)/rate); r.left > 0 && seconds < (365*24*time.Hour).Seconds() {
		text += ", " + duration(&seconds) + " left"
	}
	return text
}

// readingOf describes an operation, after a prefix.
func readingOf(prefix string, op api.Operation) reading {
	return reading{text: prefix + progressOf(op), done: op.Done, left: max(0, op.Total-op.Done), unit: op.Unit}
}

// follow shows the progress of the running operation of a kind on a volume, or on none. While the
// gateway reports none, as an older release does, it shows only the time passed.
func (c *cli) follow(ctx context.Context, node *api.Client, kind, volume string) (stop func()) {
	began, prefix := time.Now(), strings.TrimSpace(kind+" "+volume)+": "
	return c.meter(func() reading {
		all, _ := node.Operations(ctx) // the command itself reports a failure
		r := reading{text: prefix + "running"}
		for _, op := range all.Items {
			if op.Kind == kind && op.State == "running" && (op.Volume == volume || op.VolumeUUID == volume) {
				r = readingOf(prefix+strings.TrimPrefix(op.Phase+", ", ", "), op)
			}
		}
		if passed := time.Since(began).Truncate(5 * time.Second); passed > 0 {
			r.text += ", for " + passed.String()
		}
		return r
	})
}
