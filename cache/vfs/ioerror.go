package vfs

import "syscall"

// IsIOError reports whether err says that a disk or its file system has failed. A lack of space,
// memory or file descriptors is no such error. Like IsFull, it also recognises the errors' texts.
func IsIOError(err error) bool {
	return isAnyOf(err, syscall.EIO,
		syscall.ENODATA, syscall.EREMOTEIO, syscall.EILSEQ, syscall.EBADE, // direct I/O passes on the block layer's status
		syscall.ETIMEDOUT, syscall.ENOLINK, syscall.ENXIO, syscall.ENODEV,
		syscall.EUCLEAN, syscall.EBADMSG, syscall.EROFS) // the file system has found damage
}

// addressedPanic is the runtime's panic for a memory fault, under debug.SetPanicOnFault.
type addressedPanic interface{ Addr() uintptr }

// IsMemoryFault reports whether a recovered panic is a fault at an address. In a mapped file, that
// stands for an unreadable sector, or for a file that was cut short.
func IsMemoryFault(recovered any) bool {
	_, ok := recovered.(addressedPanic)
	return ok
}
