//go:build !race

package nowait

func release(uintptr) {}
func acquire(uintptr) {}
