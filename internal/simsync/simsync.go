// Package simsync lets tests in simulated time delay the syncs of real files.
package simsync

// Done is called after each sync of a file or directory. Only a test package's init function sets it.
var Done = func(path string) {}
