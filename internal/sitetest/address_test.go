package sitetest

import "testing"

func TestReservedPortIsNotGivenAgain(t *testing.T) {
	first := FreePort(t, 1)
	if reservePort(t, first) || reservePort(t, first+1) {
		t.Errorf("port %d or the next was reserved twice", first)
	}
}
