//go:build !race

package diskthread

const race = false
