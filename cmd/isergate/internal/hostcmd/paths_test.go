package hostcmd

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestPathSummary(t *testing.T) {
	up, missing, down := api.PathUp, api.PathMissing, api.PathNodeDown
	for want, states := range map[string][]string{
		"-": nil, "3 of 3": {up, up, up}, "0 of 2": {missing, missing}, "2 of 3 (not a)": {missing, up, up}, "1 of 3 (not b; c down)": {up, missing, down},
	} {
		var paths []api.HostPath
		for i, state := range states {
			paths = append(paths, api.HostPath{NodeName: string(rune('a' + i)), State: state})
		}
		if got := pathSummary(paths); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestTransportSummary(t *testing.T) {
	tcp, iser := api.HostPath{Transport: "tcp"}, api.HostPath{Transport: "iser"}
	wrong := func(node, transport string) api.HostPath {
		return api.HostPath{NodeName: node, Transport: transport, WrongTransport: true}
	}
	for want, h := range map[string]api.Host{
		"-":                  {Paths: []api.HostPath{{}}},
		"iser":               {Transport: "iser"},
		"tcp":                {Paths: []api.HostPath{tcp, {}}},
		"iser (tcp to a, c)": {Paths: []api.HostPath{wrong("a", "tcp"), iser, wrong("c", "tcp")}},
		"iser (tcp to a, b)": {Paths: []api.HostPath{wrong("a", api.BothTransports), wrong("b", "tcp")}},
		"iser (tcp to a)":    {Transport: "iser", Paths: []api.HostPath{wrong("a", "tcp")}},
		"tcp (iser to b)":    {Transport: "tcp", Paths: []api.HostPath{tcp, wrong("b", "iser")}},
	} {
		if got := transportSummary(h); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
