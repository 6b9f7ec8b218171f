// Package portmap answers the iWARP port mapper on behalf of software iWARP.
//
// An iWARP adapter and its host's TCP stack share one range of ports, so rdma-core's daemon iwpmd may
// move a listener to another port. Before each connection, it asks the peer for the real one. Linux
// waits 10 s for that answer, for one connection at a time. Software iWARP moves no port, so every
// request is accepted with the address that it asks for.
package portmap

// A message is one datagram. The layout is that of iwpmd/iwarp_pm.h in rdma-core. Numbers are
// big-endian, and an IPv4 address takes the first four bytes of its field.
//
//	0   1   version << 6, type << 4, IP version
//	1   1   lifetime of the mapping, which iwpmd leaves 0
//	2   2   in a request, the connecting peer's mapped port
//	4   2   the accepting peer's port
//	6   2   the connecting peer's port
//	8   8   handle, which the answer repeats
//	16  16  the connecting peer's address
//	32  16  the accepting peer's address
//	48  16  in a request, the connecting peer's mapped address; older daemons omit it
const (
	messageLen = 48
	requestLen = 64

	// The first byte of a request of version 0.
	requestIPv4 = 0x04
	requestIPv6 = 0x06
	// typeAccept makes it that of an acceptance. The peer acknowledges one, which needs no answer.
	typeAccept = 0x10
)

// answer returns the acceptance of a request, or nil for any other datagram. It is never longer than
// the request, and never a request itself, so a forged sender can neither amplify nor loop it.
func answer(request []byte) []byte {
	if len(request) != messageLen && len(request) != requestLen {
		return nil
	}
	if request[0] != requestIPv4 && request[0] != requestIPv6 {
		return nil
	}
	reply := make([]byte, messageLen)
	reply[0] = request[0] | typeAccept
	copy(reply[4:], request[4:])
	return reply
}
