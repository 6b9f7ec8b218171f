package switchover

import (
	"context"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Age asks the volume's owner. An older release rejects the step, and cannot tell.
func (s standbySource) Age(ctx context.Context, d standby.Destination, id uuid.UUID) standby.Age {
	nodes := s.a.opt.Fleet
	owner, _ := nodes.Owner(id)
	if !nodes.Online(owner) {
		return standby.AgeUnknown
	}
	found, err := nodes.AtNode(owner).StandbyStep(ctx, api.StandbyStep{Step: stepAge, Volume: id.String(), URL: d.URL})
	switch {
	case err != nil && api.CodeOf(err) != api.CodeInvalid:
		return standby.AgeUnknown
	case found.Diverged:
		return standby.AgeOlder
	case err != nil || found.Absent:
		return standby.AgePlausible
	}
	return standby.AgeCurrent
}

// compareAge is stepAge. Diverged means that this node's disks are older than a bucket, and Absent
// that the volume's own bucket has not accepted its epoch.
func (a *Service) compareAge(ctx context.Context, r api.StandbyStep) (out api.StandbyStepResult, _ error) {
	v, err := a.opt.Lookup(r.Volume)
	if err != nil {
		return out, err
	}
	status, engine := v.Status(), v.Engine()
	switch {
	case strings.Contains(status.Reason, cache.ErrSetBack.Error()):
		return api.StandbyStepResult{Diverged: true}, nil
	case engine != nil && engine.Confirmed():
		return out, nil
	case status.State == cache.StateFailed:
		return api.StandbyStepResult{Absent: true}, nil
	case engine == nil, status.State == cache.StateOpening, status.State == cache.StateStandby, status.State == cache.StateClosed:
		return out, rules.Conflict("volume %s is not open yet", v.Name())
	}
	end, err := a.logEnd(ctx, v.ID, r.URL)
	own := slices.ContainsFunc(a.opt.Identity().Nodes, func(n standby.RecordedNode) bool { return n.ID == end.Writer.Node && n.Name != "" })
	return api.StandbyStepResult{Diverged: engine.OlderThan(end, own), Absent: true}, err
}

// logEnd reads only once where a log ends: all that a backup lacks was written before this start.
func (a *Service) logEnd(ctx context.Context, id uuid.UUID, url string) (none volumelog.Receipt, _ error) {
	key, source := id.String()+url, standbySource{a}
	if end, ok := a.logEnds.Load(key); ok {
		return end.(volumelog.Receipt), nil
	}
	all := source.Destinations()
	i := slices.IndexFunc(all, func(d standby.Destination) bool { return d.URL == url })
	if i < 0 {
		return none, rules.Conflict("%s is not a bucket or mirror of this site", url)
	}
	b, err := source.Open(ctx, all[i])
	if err != nil {
		return none, errBucket(err)
	}
	report, err := volumelog.Examine(ctx, b, id, volumelog.Need{Depth: volumelog.DepthTail})
	if err != nil {
		return none, errBucket(err)
	}
	a.logEnds.Store(key, report.End)
	return report.End, nil
}
