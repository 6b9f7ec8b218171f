package admin

import (
	"reflect"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestFabrics(t *testing.T) {
	l := listeners{
		portals: []api.Portal{
			{Listen: "[::]:3260"},
			{Listen: "192.0.2.1:3261", Transport: "tcp"},
			{Listen: "192.0.2.1:3262", Advertise: "san:860", Provider: "verbs"},
			{Listen: "192.0.2.3:3262", Provider: "verbs"},
		},
		links: []api.RDMALink{
			{Address: "192.0.2.1:3260", Link: "RoCE"},
			{Address: "192.0.2.2:3260", Link: "InfiniBand"},
			{Address: "192.0.2.1:3262", Link: "RoCE"},
			{Address: "192.0.2.3:3262", Link: "RoCE", Error: "removed"},
		},
	}
	for address, want := range map[string][]string{
		"192.0.2.1:3260": {"RoCE", "iWARP"},
		"192.0.2.9:3260": {"iWARP"},
		"gateway:3260":   {"InfiniBand", "RoCE", "iWARP"},
		"192.0.2.1:3261": {},
		"san:860":        {"RoCE"},
		"192.0.2.3:3262": {},
		"192.0.2.1:4000": nil,
	} {
		path := api.Path{Address: address}
		l.describe(&path)
		if got := path.Fabrics; !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %#v, want %#v", address, got, want)
		}
	}
}

func TestPathHasTheSettingsOfItsOwnPort(t *testing.T) {
	l := listeners{
		portals: []api.Portal{{Listen: "0.0.0.0:3260"}},
		links: []api.RDMALink{
			{Address: "192.0.2.1:3260", Link: "RoCE", MTU: 9000, RoCEVersions: "v1 v2"},
			{Address: "192.0.2.2:3260", Link: "RoCE", MTU: 1500, RoCEVersions: "v1"},
		},
	}
	path := api.Path{Address: "192.0.2.1:3260"}
	l.describe(&path)
	if path.MTU != 9000 || path.RoCEVersions != "v1 v2" {
		t.Errorf("the path is %+v, want the MTU 9000 and both versions", path)
	}
}
