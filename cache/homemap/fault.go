package homemap

import (
	"errors"
	"fmt"
	"runtime/debug"

	"github.com/isergate/isergate/cache/vfs"
)

// Badger maps its files into memory, so the kernel answers an unreadable sector with SIGBUS.

var errSector = errors.New("a sector cannot be read: look for device errors in the system log")

// panicOnFault turns that signal into a panic of this goroutine, until restore is called.
func panicOnFault() (restore func()) {
	was := debug.SetPanicOnFault(true)
	return func() { debug.SetPanicOnFault(was) }
}

// panicError describes a panic of Badger's.
func panicError(recovered any) error {
	if vfs.IsMemoryFault(recovered) {
		return errSector
	}
	return fmt.Errorf("%v", recovered)
}
