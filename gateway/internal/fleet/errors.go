package fleet

import (
	"errors"
	"strings"

	"github.com/isergate/isergate/gateway/api"
)

var errOlder = errors.New("runs an older release: upgrade it first")

// Older reports whether a peer failed because its release lacks the route or a field of the request.
// The first release sends no reasons.
func Older(err error) bool {
	return errors.Is(err, errOlder) || api.ReasonOf(err) == api.ReasonRouteNotFound ||
		api.CodeOf(err) == api.CodeNotFound && strings.HasPrefix(err.Error(), "no such call") ||
		api.CodeOf(err) == api.CodeInvalid && strings.Contains(err.Error(), "json: unknown field")
}

// class is what an error says about another attempt.
type class int

const (
	final     class = iota // success, or a failure that another attempt would repeat
	doubtful               // final, unless the volume was changing owner
	transient              // it passes when the volume is served again
	throttled              // back-pressure
)

func classify(err error, mode Mode) class {
	switch code, reason := api.CodeOf(err), api.ReasonOf(err); {
	case err == nil, reason == api.ReasonBucketFull, reason == api.ReasonNoDiskSpace:
	case code == api.CodeTimeout && mode == Transfer:
		return throttled
	case code == api.CodeUnavailable && reason == api.ReasonInProgress,
		mode == Transfer && (code == api.CodeUnavailable || reason == api.ReasonInProgress):
		return transient
	case code == api.CodeUnavailable, code == api.CodeInternal, reason == api.ReasonInProgress, reason == api.ReasonVolumeNotFound:
		return doubtful
	}
	return final
}

// checkLoss compares this node's view of a volume at the start of a wait with the new owner's.
// A node without a replica knows no generation. The error is a conflict, because a client would
// repeat an unavailable wait at another node, where it would succeed.
func checkLoss(before, now api.Volume) error {
	if before.Generation != 0 && now.Generation > before.Generation ||
		now.LostWrites != nil && (before.LostWrites == nil || now.LostWrites.Last.After(before.LostWrites.Last)) {
		return api.Errorf(api.CodeConflict, `volume %s failed over during the wait, and may have lost acknowledged writes: see "isergate problem list"`, now.Name)
	}
	return nil
}
