package mirrors

import (
	"testing"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/mirror"
)

func TestDutyFollowsTheRole(t *testing.T) {
	own := []catalog.Volume{{Bucket: "first"}}
	follows := func(url string) catalog.Standby { return catalog.Standby{Role: catalog.Following, URL: url} }
	for name, c := range map[string]struct {
		state                catalog.State
		noQuorum, superseded bool
		want                 mirror.Duty
	}{
		"active":                      {want: mirror.Full},
		"before the first quorum":     {noQuorum: true, want: mirror.Inactive},
		"superseded":                  {superseded: true, want: mirror.CopyOnly},
		"standby":                     {state: catalog.State{Standby: follows("first")}, want: mirror.Inactive},
		"standby with a volume there": {state: catalog.State{Standby: follows("first"), Volumes: own}, want: mirror.CopyOnly},
		"standby of another bucket":   {state: catalog.State{Standby: follows("other"), Volumes: own}, want: mirror.Full},
	} {
		s := &Service{State: func() catalog.State { return c.state }, Ready: func() bool { return !c.noQuorum }, Superseded: func() bool { return c.superseded }}
		if got := s.Duty(&catalog.Mirror{Source: "first", URL: "second"}); got != c.want {
			t.Errorf("%s: duty %d, want %d", name, got, c.want)
		}
	}
}
