//go:build race

package nowait

import "syscall"

// What was written to a connection before something was read from it happened before. Package syscall tells the race detector so; these do it for calls past it, by moving
// nothing.

func release(fd uintptr) { _, _ = syscall.Write(int(fd), nil) }
func acquire(fd uintptr) { _, _ = syscall.Read(int(fd), nil) }
