package devcluster

import (
	"fmt"
	"math/rand/v2"
	"net"
)

// FreePort returns a value for Options.Port at which all ports of the nodes are free. They lie below
// the ephemeral range, so that no outgoing connection takes one while its node is down.
func FreePort(nodes int) (port int, err error) {
	const lowest, choices = 6100, 1300
	for _, offset := range rand.Perm(choices) {
		if err = tryPorts(lowest+offset, nodes); err == nil {
			return lowest + offset, nil
		}
	}
	return 0, fmt.Errorf("no free ports between %d and %d: %w", lowest, lowest+choices+ClusterPorts, err)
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
