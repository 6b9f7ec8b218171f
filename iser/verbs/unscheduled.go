//go:build verbs && cgo && (amd64 || arm64) && !race && !go1.27

package verbs

// #include "shim.h"
import "C"

import "unsafe"

// This file has the package's only unofficial entry into Go's runtime. Its build constraint admits
// the releases of Go on which it was tested, and unscheduled_off.go serves all others. The race
// detector needs cgo calls to see the order that an adapter imposes.

// unscheduled says whether callUnscheduled is available.
const unscheduled = true

// asmcgocall calls fn(arg) on the thread's system stack. It is the inner half of every cgo call.
//
//go:linkname asmcgocall runtime.asmcgocall
//go:noescape
func asmcgocall(fn, arg unsafe.Pointer) int32

var dispatch = C.vs_dispatch

// callUnscheduled makes a call without telling Go's scheduler. A cgo call would wake the runtime's
// monitor thread, which then naps several times before it sleeps again.
//
// The call must neither block nor call back into Go. Until it returns, the goroutine keeps its
// processor and no garbage collection can begin, so the stack that holds c cannot move.
func callUnscheduled(c *C.struct_vs_call) C.int {
	return C.int(asmcgocall(dispatch, unsafe.Pointer(c)))
}
