package iscsi

import (
	"crypto/subtle"

	"github.com/isergate/isergate/iser/scsi"
)

// Proved reports whether every connection of a session has authenticated with this user name and
// secret. A session outlives a rotation, so what its target requires now says nothing about that.
func (s *Server) Proved(n scsi.Nexus, user string, secret []byte) bool {
	s.mu.Lock()
	ses := s.sessions[sessionKey{initiator: n.InitiatorName, isid: n.ISID, target: n.TargetName, group: n.PortalGroup}]
	s.mu.Unlock()
	if ses == nil {
		return false
	}
	ses.mu.Lock()
	defer ses.mu.Unlock()
	// Until a session is established, the commands of this nexus are those of its predecessor.
	return ses.established && ses.proved.is(user, secret)
}

// limitProof withdraws the session's proof if a connection joins without the same one.
func (s *session) limitProof(c *CHAP) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c == nil || !s.proved.is(c.User, c.Secret) {
		s.proved = nil
	}
}

// proved returns the credentials that the initiator has authenticated with, or nil.
func (m *loginMachine) proved() *CHAP {
	if m.chap == nil || !m.authenticated {
		return nil
	}
	return m.chap.creds
}

// is compares the initiator's half of the credentials. c may be nil.
func (c *CHAP) is(user string, secret []byte) bool {
	return c != nil && c.User == user && subtle.ConstantTimeCompare(c.Secret, secret) == 1
}
