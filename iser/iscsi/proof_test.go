package iscsi

import (
	"testing"

	"github.com/isergate/isergate/iser/scsi"
)

func TestProofHoldsForEveryConnection(t *testing.T) {
	first := &CHAP{User: "u", Secret: []byte("first-secret")}
	n := scsi.Nexus{InitiatorName: "i", TargetName: "t", PortalGroup: 1}
	for name, c := range map[string]struct {
		joins []*CHAP
		want  bool
	}{
		"one connection":    {nil, true},
		"the same secret":   {[]*CHAP{{User: "u", Secret: first.Secret, MutualUser: "m"}}, true},
		"another secret":    {[]*CHAP{{User: "u", Secret: []byte("other-secret")}, first}, false},
		"no authentication": {[]*CHAP{nil}, false},
	} {
		ses := &session{proved: first}
		s := &Server{sessions: map[sessionKey]*session{{initiator: "i", target: "t", group: 1}: ses}}
		if s.Proved(n, first.User, first.Secret) {
			t.Error("a session vouches for the commands of its predecessor")
		}
		ses.established = true
		for _, joins := range c.joins {
			ses.limitProof(joins)
		}
		if s.Proved(n, first.User, first.Secret) != c.want || s.Proved(n, "u", []byte("other-secret")) || s.Proved(scsi.Nexus{}, "", nil) {
			t.Errorf("%s: wrong result", name)
		}
	}
}
