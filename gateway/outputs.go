package gateway

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
)

// outputPoll is the time between two checks of the outputs.
const outputPoll = 2 * time.Second

// Output is a destination of diagnostic records that queues them instead of blocking. Its methods
// must not wait for the destination, and may be called concurrently.
type Output interface {
	// Dropped returns how many records have been lost.
	Dropped() uint64
	// Fault returns why records are being delayed or lost, or nil.
	Fault() error
}

// output is an Output with its label in the metric, its name in messages, and its two events.
type output struct {
	Output
	label, name              string
	severity, failing, works string
}

// watchOutputs counts the dropped records, and returns a tick that announces the start and the end
// of each fault. log may be nil.
func (n *Node) watchOutputs(log Output) func(context.Context) {
	outputs := []output{
		{n.audit, "audit", "the audit log", "warning", "audit_log_failing", "audit_log_works"},
		{n.events, "events", "the event file", "warning", "event_file_failing", "event_file_works"},
	}
	if log != nil {
		outputs = append(outputs, output{log, "log", "the process log", "warning", "log_failing", "log_works"})
	}
	for _, o := range outputs {
		n.registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "isergate_output_dropped_total", Help: "Log lines, audit entries and events that could not be written.",
			ConstLabels: prometheus.Labels{"output": o.label},
		}, func() float64 { return float64(o.Dropped()) }))
	}
	failing := make([]bool, len(outputs))
	return func(context.Context) {
		n.audit.Retry()
		for i, o := range outputs {
			err := o.Fault()
			if err != nil && !failing[i] {
				n.events.Emit(o.severity, o.failing, uuid.Nil, fmt.Sprintf("%s cannot be written: %v", o.name, err))
			} else if err == nil && failing[i] {
				n.events.Emit("info", o.works, uuid.Nil, fmt.Sprintf("%s is being written again; records lost since the start: %d", o.name, o.Dropped()))
			}
			failing[i] = err != nil
		}
	}
}
