// Package rules holds what all verbs agree on: how names are resolved, which state of a volume
// refuses which action, which format level a feature needs, and the shared edits of the catalogue.
// Its functions do no I/O, and their errors carry API codes.
package rules

import (
	"github.com/isergate/isergate/gateway/api"
)

// Invalid returns the error for a request that no state would allow.
func Invalid(format string, args ...any) error {
	return api.Errorf(api.CodeInvalid, format, args...)
}

// NotFound returns the error for a request that names something missing.
func NotFound(format string, args ...any) *api.Error {
	return api.Errorf(api.CodeNotFound, format, args...)
}

// Conflict returns the error for a request that the current state refuses.
func Conflict(format string, args ...any) *api.Error {
	return api.Errorf(api.CodeConflict, format, args...)
}
