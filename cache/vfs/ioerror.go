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
