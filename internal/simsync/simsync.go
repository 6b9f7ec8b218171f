// Package simsync lets tests in simulated time delay the syncs of real files, and fail their updates.
package simsync

// Done is called after each sync of a file or directory. Only a test package's init function sets it.
var Done = func(path string) {}

// Fault is called before each update of a Raft log, which fails with its error. It is set like Done.
var Fault = func(path string) error { return nil }
