package iscsi

import (
	"sync/atomic"
	"time"
)

// heartbeat keeps a connection from falling silent while it waits for an initiator's write data.
// On a slow link the initiator's ping queues behind that data, so it arrives too late to be answered
// in time. Linux accepts any PDU instead of the answer.
type heartbeat struct {
	interval time.Duration // 0: off
	beat     func()

	waiting atomic.Int32  // commands that wait for data
	sent    atomic.Uint32 // PDUs
	running atomic.Bool
}

// begin and end surround a command's wait for data.
func (h *heartbeat) begin() {
	h.waiting.Add(1)
	h.start()
}

func (h *heartbeat) end() { h.waiting.Add(-1) }

// start watches one interval, unless that is being done or nothing waits.
func (h *heartbeat) start() {
	if h.interval <= 0 || h.running.Load() || h.waiting.Load() == 0 || h.running.Swap(true) {
		return
	}
	before := h.sent.Load()
	time.AfterFunc(h.interval, func() {
		silent := h.waiting.Load() > 0 && h.sent.Load() == before
		h.running.Store(false)
		h.start() // the beat counts for the next interval, because iSER allows only three in a row
		if silent {
			h.beat()
		}
	})
}
