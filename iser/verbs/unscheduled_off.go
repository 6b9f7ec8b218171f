//go:build verbs && cgo && (!(amd64 || arm64) || race || go1.27)

package verbs

// #include "shim.h"
import "C"

// unscheduled is false, so posts and polls are cgo calls. See unscheduled.go.
const unscheduled = false

func callUnscheduled(*C.struct_vs_call) C.int {
	panic("verbs: this build has no unscheduled calls")
}
