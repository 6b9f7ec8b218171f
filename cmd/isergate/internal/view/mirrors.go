package view

import "github.com/isergate/isergate/gateway/api"

// MirrorLag shows a lag of zero only if it was measured.
func MirrorLag(state string, seconds float64) string {
	if state == api.MirrorUnknown || state == api.MirrorInactive || state == api.MirrorFailing && seconds == 0 {
		return "unknown"
	}
	return WholeSeconds(seconds)
}
