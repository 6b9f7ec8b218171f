//go:build race

package diskthread

const race = true
