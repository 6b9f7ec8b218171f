package gateway

import (
	"errors"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// volumeFaults are the errors of a volume whose state opens a problem.
var volumeFaults = []error{cache.ErrOpening, cache.ErrStandby, cache.ErrFenced, cache.ErrDamaged, volumelog.ErrKeyMissing}

// outageExplains reports whether a job's failure is the symptom of another problem: no quorum, a volume
// that is not served, or the outage of a bucket or mirror that the job's subject depends on.
func (n *Node) outageExplains(of jobs.Subject, err error) bool {
	if n.member != nil && n.member.Ready() != nil {
		return true
	}
	state, url := n.catalog.State(), of.Bucket
	if id, parseErr := uuid.Parse(of.Volume); parseErr == nil && state.VolumeByID(id) != nil {
		if slices.ContainsFunc(volumeFaults, func(fault error) bool { return errors.Is(err, fault) }) {
			return true
		}
		url = state.VolumeByID(id).Bucket
	}
	isSubject := func(m catalog.Mirror) bool { return m.Name == of.Mirror || m.URL == url && !m.Switched }
	if i := slices.IndexFunc(state.Mirrors, isSubject); i >= 0 {
		if m := n.mirrors.Find(state.Mirrors[i].Name); m != nil && m.Err() != nil {
			return true
		}
		url = state.Mirrors[i].Source
	}
	return n.buckets.LastingOutage(url)
}
