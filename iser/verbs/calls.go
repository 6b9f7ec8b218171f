//go:build verbs && cgo

package verbs

// #include "shim.h"
import "C"

import (
	"time"
	"unsafe"
)

// These are the calls into C that every command makes. None waits for a peer or a disk, so they
// bypass Go's scheduler where the build allows it. A software device moves the data during a post of
// sends, which can take milliseconds, so that post remains a cgo call.

func (c *completionQueue) pollDevice(spin time.Duration, arm C.int) C.int {
	if !unscheduled {
		return C.vs_poll(c.hw, &c.raw[0], C.int64_t(spin), arm)
	}
	return callUnscheduled(&C.struct_vs_call{kind: C.VS_POLL, cq: c.hw, wc: &c.raw[0], spin_ns: C.int64_t(spin), arm: arm})
}

func (q *queuePair) postSends(wrs []C.struct_vs_wr, sges []C.struct_ibv_sge) C.int {
	n, sge, data := C.int(len(wrs)), unsafe.SliceData(sges), (*C.uint8_t)(unsafe.SliceData(q.inline))
	if !unscheduled || q.dev.software() {
		return C.vs_post_send(q.hw, &wrs[0], n, sge, data)
	}
	return callUnscheduled(&C.struct_vs_call{kind: C.VS_POST_SEND, qp: q.hw, wr: &wrs[0], n: n, sge: sge, data: data})
}

func (q *queuePair) postReceives(wrs []C.struct_vs_wr, sges []C.struct_ibv_sge) C.int {
	n, sge := C.int(len(wrs)), unsafe.SliceData(sges)
	if !unscheduled {
		return C.vs_post_recv(q.hw, &wrs[0], n, sge)
	}
	return callUnscheduled(&C.struct_vs_call{kind: C.VS_POST_RECV, qp: q.hw, wr: &wrs[0], n: n, sge: sge})
}

// software reports whether the device is siw or rxe.
func (d *device) software() bool {
	return d.attr.vendor_id == softIWARP || d.attr.vendor_id == softRoCE
}
