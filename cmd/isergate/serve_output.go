package main

import (
	"io"
	"log/slog"

	"github.com/isergate/isergate/internal/logqueue"
)

// queueOutput makes all further output of this run non-blocking, and returns a logger with its queue.
func (c *cli) queueOutput(format string, level slog.Leveler) (*slog.Logger, *logqueue.Queue) {
	handler := func(w io.Writer) slog.Handler {
		if format == "json" {
			return slog.NewJSONHandler(w, &slog.HandlerOptions{Level: level})
		}
		return slog.NewTextHandler(w, &slog.HandlerOptions{Level: level})
	}
	queue := logqueue.ForLog(c.stderr, handler)
	c.stdout, c.stderr = logqueue.New(c.stdout, nil), queue
	return slog.New(handler(queue)), queue
}

// flushOutput gives queued output a limited time to get out.
func (c *cli) flushOutput() {
	for _, w := range []io.Writer{c.stderr, c.stdout} {
		if queue, ok := w.(*logqueue.Queue); ok {
			queue.Flush()
		}
	}
}
