package logqueue

import (
	"bytes"
	"io"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
)

// ForLog returns a queue that reports dropped lines in the format of the handlers that format makes.
//
// If out is the process's standard error, the queue also takes the output of package log, which
// libraries use, and a closed pipe no longer ends the process.
func ForLog(out io.Writer, format func(io.Writer) slog.Handler) *Queue {
	q := New(out, func(dropped uint64) []byte {
		var line bytes.Buffer
		slog.New(format(&line)).Error("log lines were dropped because the output was blocked", "lines", dropped)
		return line.Bytes()
	})
	if out == io.Writer(os.Stderr) {
		log.SetOutput(q)
		signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // children would inherit signal.Ignore
	}
	return q
}
