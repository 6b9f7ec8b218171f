package format

import (
	"errors"
	"fmt"
)

// ErrShort says that a header is longer than the bytes that were given.
type ErrShort struct {
	Need int // bytes from the start of the object that must be given, at most MaxHeader
}

func (e ErrShort) Error() string { return fmt.Sprintf("volumelog: header needs %d bytes", e.Need) }

func Invalidf(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrInvalid, fmt.Sprintf(format, args...))
}

// ErrVersion: the object is whole, of a version that this program does not know.
var ErrVersion = errors.New("volumelog: written by another version of the program")

// ErrUnsupported: the object is whole and uses compression or encryption that
// this program does not have.
var ErrUnsupported = errors.New("volumelog: compression or encryption not supported")

// ErrInvalid: an argument is out of range.
var ErrInvalid = errors.New("volumelog: invalid argument")
