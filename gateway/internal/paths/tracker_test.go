package paths

import (
	"fmt"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestTrackerTimesAbsence(t *testing.T) {
	var tracker Tracker
	s := newSite("")
	observe := func(second int, serving bool, want string, sessions ...api.Session) {
		t.Helper()
		got := tracker.Observe(s.now.Add(time.Duration(second)*time.Second), serving, sessions, &s.state)
		if fmt.Sprint(*got) != want {
			t.Errorf("after %d s: got %v, want %s", second, *got, want)
		}
	}
	fresh := api.Session{Initiator: "i", Target: "t", Transport: "tcp", Started: s.now.Add(10 * time.Second), Connections: []string{"c"}}
	used, broken, discovery := fresh, fresh, fresh
	used.Commands, broken.Connections, discovery.Discovery = 1, nil, true

	observe(0, false, "{0 []}")
	observe(5, true, "{0 []}", discovery)
	observe(15, true, "{10 [{i t false true 5 tcp 5}]}", fresh)
	observe(20, true, "{15 [{i t false false 10 tcp 10}]}", used, fresh)
	observe(30, true, "{25 [{i t true false 0  0}]}", broken)
	observe(209, true, "{204 [{i t true false 179  0}]}")
	s.addTarget("u")
	observe(210, true, "{205 [{i u true false 0  0}]}")
	observe(400, false, "{0 []}")
	observe(500, true, "{0 []}")
}
