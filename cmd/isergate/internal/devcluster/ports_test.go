package devcluster

import (
	"io"
	"net"
	"testing"
)

func TestReservedAndBoundPortsAreSkipped(t *testing.T) {
	given := map[int]bool{}
	reserve := func() (int, io.Closer) {
		port, reservation, err := ReservePorts(3)
		if err != nil || given[port] || given[port+ClusterPorts] {
			t.Fatalf("port %d after %v: %v", port, given, err)
		}
		t.Cleanup(func() { reservation.Close() })
		given[port], given[port+ClusterPorts] = true, true
		return port, reservation
	}
	port, reservation := reserve()
	other, err := net.Listen("tcp", loopback(port+ClusterPorts+2))
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	reservation.Close()
	for range 12 {
		reserve()
	}
}
