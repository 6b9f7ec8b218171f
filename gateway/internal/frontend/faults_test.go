package frontend

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/portal"
	"github.com/isergate/isergate/iser/verbs"
)

func TestRDMAFaultsFollowState(t *testing.T) {
	for _, c := range []struct {
		provider string
		bindings []portal.Binding
		want     string
	}{
		{"auto", nil, ""},
		{"auto", []portal.Binding{{Link: verbs.Link{Active: true}}}, ""},
		{"auto", []portal.Binding{{Link: verbs.Link{Device: "mlx5_0", Port: 1}}}, "mlx5_0/1 is down"},
		{"auto", []portal.Binding{{Link: verbs.Link{Device: "mlx5_0"}, Err: verbs.ErrNoDevice}}, "no RDMA adapter"},
		{"auto", []portal.Binding{{Err: errors.New("no provider")}}, ""},
		{"verbs", []portal.Binding{{Err: errors.New("no provider")}}, "no provider"},
		{"auto", []portal.Binding{{Err: verbs.ErrNoLibraries}, {Err: verbs.ErrNotBuilt}, {Err: portal.ErrSharedPort}}, ""},
		{"verbs", []portal.Binding{{Err: portal.ErrSharedPort}}, "share a port"},
		{"verbs", nil, "no RDMA adapter"},
	} {
		got := rdmaFaults(api.Portal{Provider: c.provider}, c.bindings)
		if (len(got) == 0) != (c.want == "") || !strings.Contains(fmt.Sprint(got), c.want) {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}
