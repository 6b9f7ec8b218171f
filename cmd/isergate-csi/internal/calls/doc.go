// Package calls tests the driver's program through its sockets. The tests need a gateway, and some
// a disposable host, so TestCSI and TestLinuxCSI in cmd/isergate/internal/e2e run them.
package calls
