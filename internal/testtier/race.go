//go:build race

package testtier

// Race is set in a build with the race detector.
const Race = true
