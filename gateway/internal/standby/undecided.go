package standby

import "github.com/isergate/isergate/gateway/api"

// Undecided returns the IDs of the problems that Health may omit only because it is too early to tell.
func (f *Follower) Undecided() (ids []string) {
	s := f.current.Load()
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	const behind, unpromoted = string(api.ProblemStandbyBehind), string(api.ProblemVolumeNotServed) + ":handover"
	if s.site == nil {
		return []string{behind, unpromoted}
	}
	if s.site.HandedOver && len(s.site.Volumes) > 0 {
		ids = append(ids, unpromoted)
	}
	firstRound := s.began.Add(requestWait) // the reports that it finds may be old
	early := s.polls.Status().Err != nil || !s.site.HandedOver && s.reported.Before(firstRound)
	for _, v := range s.volumes {
		early = early || !v.behind.IsZero() && v.behind.Before(firstRound)
	}
	if early {
		ids = append(ids, behind)
	}
	return ids
}

// Undecided is as for a Follower.
func (p *Publisher) Undecided() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range p.outlets {
		if o.task.Status().Err != nil {
			return []string{string(api.ProblemStandbyBehind), string(api.ProblemSiteTakenOver)}
		}
	}
	return nil
}
