package main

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

func TestSurvivalWithPaths(t *testing.T) {
	v := &api.Volume{Mappings: []api.Mapping{{Target: "t"}}, Survives: api.Survival{NodeFailures: 1, Text: "1 node failure"}}
	harmless := []api.HostAtRisk{{Host: "other", Target: "u", Nodes: []string{"a"}}, {Host: "two", Target: "t", Nodes: []string{"a", "b"}}}
	if got := survivalWithPaths(v, harmless); got != "1 node failure" {
		t.Errorf("got %q", got)
	}
	if got := survivalWithPaths(v, append(harmless, api.HostAtRisk{Host: "db1", Target: "t", Nodes: []string{"a"}})); got != "1 node failure; too few paths at host db1" {
		t.Errorf("got %q", got)
	}
}

func TestIgnoredHosts(t *testing.T) {
	needed, unknown := api.ClusterNode{CutsOff: []string{"db1", "vm"}, PathsPending: "hosts"}, api.ClusterNode{PathsPending: "unknown"}
	for _, c := range []struct {
		ignored ignoredHosts
		node    api.ClusterNode
		want    string
	}{
		{ignoredHosts{}, api.ClusterNode{}, ""},
		{ignoredHosts{}, needed, "that would cut off hosts db1 and vm"},
		{ignoredHosts{names: []string{"vm"}}, needed, "that would cut off host db1"},
		{ignoredHosts{names: []string{"vm", "db1"}}, needed, ""},
		{ignoredHosts{names: []string{"vm"}}, unknown, "unknown"},
		{ignoredHosts{all: true}, unknown, ""},
	} {
		if got := c.ignored.pending(c.node); got != c.want {
			t.Errorf("%+v: got %q", c, got)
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
