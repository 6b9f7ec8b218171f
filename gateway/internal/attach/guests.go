package attach

import (
	"slices"
	"strconv"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// QEMU logs in once for each disk, and with another ISID after each reconnect. So when any process
// of a host has opened a disk, the Tracker has to admit all its guests. A LUN that a running guest
// may have open must therefore not get a disk.

func sessionPort(s *api.Session) port {
	isid, _ := strconv.ParseUint(s.ISID, 16, 48) // zero belongs to no guest
	return port{s.Initiator, isid}
}

// AddGuestLUNs sets GuestLUNs in this node's sessions.
func (t *Tracker) AddGuestLUNs(sessions []api.Session) {
	type login struct {
		target string
		port
	}
	guests := map[login]*api.Session{}
	for i := range sessions {
		s := &sessions[i]
		if p := sessionPort(s); p.transient() {
			guests[login{s.Target, p}] = s
		}
	}
	if len(guests) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for k := range t.memory {
		if s := guests[login{k.at.Target, k.port}]; s != nil {
			s.GuestLUNs = append(s.GuestLUNs, k.at.Number)
			slices.Sort(s.GuestLUNs)
		}
	}
}

// IsGuest reports whether a session's initiator logs in once for each disk.
func IsGuest(s *api.Session) bool { return sessionPort(s).transient() }

// GuestMayUse reports whether one of the sessions belongs to a guest that may have a LUN open. That
// includes a guest that has used no LUN since it reconnected.
func GuestMayUse(sessions []api.Session, at catalog.LUNAddress) bool {
	return slices.ContainsFunc(sessions, func(s api.Session) bool {
		guest := s.Target == at.Target && IsGuest(&s)
		return guest && (len(s.GuestLUNs) == 0 || slices.Contains(s.GuestLUNs, at.Number))
	})
}
