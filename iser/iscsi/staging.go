package iscsi

import "log/slog"

// smallBurst is the FirstBurstLength offered when staging memory is short. It still saves a round
// trip on the writes that are most sensitive to latency.
const smallBurst = 4096

// stagingSlots returns how many commands outside the window may hold unsolicited data: each
// connection's immediate commands, and one more that is about to be dropped.
func stagingSlots(connections uint16) int64 { return int64(connections) * (maxImmediate + 1) }

// rationStaging reduces the unsolicited data in a new TCP session's offer as StagingBytes fills up,
// so that the budget does not limit the number of sessions. The last sixteenth is kept for
// initiators that rely on the default of ImmediateData and so cannot be told No.
//
// The offer counts against the budget until release is called: concurrent logins must not all be
// offered the same memory.
func (s *Server) rationStaging(o *offer) (release func()) {
	s.mu.Lock()
	used := s.staged + s.offered
	short := used >= s.opt.StagingBytes/4*3
	if short {
		o.firstBurst = min(o.firstBurst, smallBurst)
	}
	o.solicitedOnly = used >= s.opt.StagingBytes/16*15
	var bytes int64
	if !o.solicitedOnly {
		bytes = (int64(s.opt.QueueDepth) + stagingSlots(o.maxConns)) * int64(o.firstBurst)
	}
	s.offered += bytes
	s.mu.Unlock()

	if short {
		s.logs.staging.log(s.opt.Logger, slog.LevelInfo,
			"memory for unsolicited data is short: writes of a new session may take an extra round trip",
			"limit_bytes", s.opt.StagingBytes, "immediate_data", !o.solicitedOnly)
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.offered -= bytes
	}
}
