package sitetest

import (
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"testing"
)

// reservePort reserves a loopback port until the test ends, and reports whether it was free.
//
// A server may start late or be down for a while, so being bound does not protect its port. The
// reservation is an abstract socket: all test processes see it, and it ends with its process.
func reservePort(t testing.TB, port int) bool {
	lock, err := net.Listen("unix", fmt.Sprintf("@isergate-test-port-%d", port))
	if err != nil {
		return false
	}
	t.Cleanup(func() { _ = lock.Close() })
	l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	return err == nil && l.Close() == nil
}

// FreePort reserves a port, and the ports at the given offsets from it. They lie below the ephemeral
// range, and below the ports from 12000 up that the tests of other packages choose.
func FreePort(t testing.TB, offsets ...int) int {
	t.Helper()
	for range 1000 {
		port := 7600 + rand.IntN(4000)
		taken := func(offset int) bool { return !reservePort(t, port+offset) }
		if !taken(0) && !slices.ContainsFunc(offsets, taken) {
			return port
		}
	}
	t.Fatal("found no free port")
	return 0
}

// FreeAddress reserves a port and returns its loopback address.
func FreeAddress(t testing.TB) string {
	t.Helper()
	return fmt.Sprintf("127.0.0.1:%d", FreePort(t))
}

// FreeHost reserves a loopback address, with all its ports, until the test ends.
func FreeHost(t testing.TB) (host string) {
	t.Helper()
	retry(t, func() error {
		host = fmt.Sprintf("127.253.%d.%d", rand.IntN(256), 1+rand.IntN(254))
		lock, err := net.Listen("unix", "@isergate-test-host-"+host)
		if err == nil {
			t.Cleanup(func() { _ = lock.Close() })
		}
		return err
	})
	return host
}
