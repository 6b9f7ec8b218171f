// Package invariants switches on checks that are too costly outside tests.
package invariants

// Enabled is set by a test package's init function. The catalogue then panics if a shared state is
// modified.
var Enabled bool
