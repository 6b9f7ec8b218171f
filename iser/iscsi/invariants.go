package iscsi

import "github.com/isergate/isergate/internal/invariants"

func (s *Server) assertStagingLocked() {
	if !invariants.Enabled {
		return
	}
	invariants.Ordered("I7: 0 <= bytes reserved for unsolicited data <= budget", 0, s.staged, s.opt.StagingBytes)
	invariants.Ordered("I7: 0 <= bytes offered to logins", 0, s.offered)
}
