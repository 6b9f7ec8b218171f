package cli

import (
	"io"
	"log/slog"

	"github.com/isergate/isergate/internal/interrupt"
	"github.com/isergate/isergate/internal/logqueue"
)

// QueueOutput makes all further output of this run non-blocking, and returns a logger with its queue.
func (c *Env) QueueOutput(format string, level slog.Leveler) (*slog.Logger, *logqueue.Queue) {
	handler := func(w io.Writer) slog.Handler {
		if format == "json" {
			return slog.NewJSONHandler(w, &slog.HandlerOptions{Level: level})
		}
		return slog.NewTextHandler(w, &slog.HandlerOptions{Level: level})
	}
	queue := logqueue.ForLog(interrupt.Unwrap(c.Stderr), handler)
	c.Stdout, c.Stderr = logqueue.New(interrupt.Unwrap(c.Stdout), nil), queue
	return slog.New(handler(queue)), queue
}

// FlushOutput gives queued output a limited time to get out.
func (c *Env) FlushOutput() {
	for _, w := range []io.Writer{c.Stderr, c.Stdout} {
		if queue, ok := w.(*logqueue.Queue); ok {
			queue.Flush()
		}
	}
}
