package hostcmd

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

// What a replaced ACL entry changes is said.
func TestReplacedACL(t *testing.T) {
	open, chap, mutual := api.ACL{Initiator: "i"}, api.ACL{Initiator: "i", CHAPUser: "u"}, api.ACL{Initiator: "i", CHAPUser: "u", MutualUser: "m"}
	for _, c := range []struct {
		now  api.ACL
		was  *api.ACL
		text string
	}{
		{chap, nil, "i may log in to t with CHAP."},
		{open, nil, "i may log in to t without authentication."},
		{chap, &open, "i may log in to t with CHAP; this replaced its entry without authentication."},
		{chap, &mutual, "i may log in to t with CHAP; this replaced its entry with mutual CHAP."},
		{open, &open, "i may log in to t without authentication; this replaced its entry without authentication."},
		{open, &mutual, "i may log in to t without authentication; this replaced its entry with mutual CHAP: it now needs no authentication."},
	} {
		c.now.Replaced = c.was
		if text := added(c.now, "t"); text != c.text {
			t.Errorf("%q, want %q", text, c.text)
		}
	}
}
