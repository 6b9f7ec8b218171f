package catalog

import (
	"bytes"
	"testing"
)

// A node that joins a cluster has no level, and may keep the hosts that it had before.
func TestTransportNeedsCatalogue13(t *testing.T) {
	s := sample()
	s.Hosts = []Host{{Name: "db1", Initiator: "iqn.2026-11.com.example:db1", Transport: "iser"}}
	text, err := Encode(s)
	check(t, err)
	got, err := Decode(text)
	if err != nil || !bytes.HasPrefix(text, []byte("isergate-catalog 13 ")) || got.Hosts[0] != s.Hosts[0] {
		t.Errorf("%.20s: %+v, %v", text, got.Hosts, err)
	}
}
