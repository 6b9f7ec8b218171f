package devcluster

import (
	"fmt"
	"io"
	"net"
)

// ReservePorts returns a value for Options.Port at which the ports of up to ten nodes are free.
//
// A port is not bound while its node is down. So the ports lie below the range of outgoing
// connections, and an abstract socket keeps other callers away until the reservation is closed.
func ReservePorts(nodes int) (port int, reservation io.Closer, err error) {
	const lowest, end = 6200, 7600
	for base := lowest; base < end; base += 2 * ClusterPorts {
		for port = base; port < base+ClusterPorts; port += 10 {
			if reservation, err = net.Listen("unix", fmt.Sprint("@isergate-ports-", port)); err != nil {
				continue
			}
			if err = tryPorts(port, nodes); err == nil {
				return port, reservation, nil
			}
			reservation.Close()
		}
	}
	return 0, nil, fmt.Errorf("no free ports between %d and %d: %w", lowest, end, err)
}

func tryPorts(first, nodes int) error {
	for i := range nodes {
		for _, port := range []int{first + i, first + ClusterPorts + i} {
			l, err := net.Listen("tcp", loopback(port))
			if err != nil {
				return err
			}
			l.Close()
		}
	}
	return nil
}

func loopback(port int) string { return fmt.Sprint("127.0.0.1:", port) }
