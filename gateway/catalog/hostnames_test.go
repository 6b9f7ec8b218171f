package catalog

import (
	"bytes"
	"testing"
)

// A node that joins a cluster has no level, and may keep the hosts that it had before.
func TestHostsDecideTheCatalogueVersion(t *testing.T) {
	const initiator = "iqn.2026-11.com.example:db1"
	for h, header := range map[Host]string{
		{Name: "db1", Initiator: initiator, Transport: "iser"}:   "isergate-catalog 13 ",
		{Name: "db1", Initiator: initiator, Kind: "qemu"}:        "isergate-catalog 14 ",
		{Name: "db1", Initiator: initiator, ConnectedAs: "qemu"}: "isergate-catalog 14 ",
	} {
		s := sample()
		s.Hosts = []Host{h}
		text, err := Encode(s)
		check(t, err)
		got, err := Decode(text)
		if err != nil || !bytes.HasPrefix(text, []byte(header)) || got.Hosts[0] != h {
			t.Errorf("%.20s: %+v, %v", text, got.Hosts, err)
		}
	}
}
