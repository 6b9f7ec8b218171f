// Package e2e holds the end-to-end tests. They run the isergate program through its command line,
// against real initiators and S3 servers.
//
// The harness*_test.go files provide ports, gateways, clusters and networks; several test processes
// may use them at once. ISERGATE_BINARY=/absolute/path tests that program instead of a build of
// this tree, for example to show that a regression test fails with an earlier release.
package e2e
