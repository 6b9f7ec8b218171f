// Package textfile reads text as editors and shells save it: UTF-8 with or without a byte order
// mark, or UTF-16 with one. It also writes the text files that users keep.
package textfile

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"slices"
	"unicode/utf16"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/interrupt"
)

// MaxBytes bounds a file that Read accepts.
const MaxBytes = 1 << 20

// Decode returns text as UTF-8 without a byte order mark. Other bytes are left as they are.
func Decode(text []byte) []byte {
	for mark, order := range map[string]binary.ByteOrder{"\xff\xfe": binary.LittleEndian, "\xfe\xff": binary.BigEndian} {
		// A binary secret may begin like a mark, but contains no NUL.
		if rest, ok := bytes.CutPrefix(text, []byte(mark)); ok && len(rest)%2 == 0 && bytes.Contains(rest, []byte{0}) {
			codes := make([]uint16, len(rest)/2)
			for i := range codes {
				codes[i] = order.Uint16(rest[2*i:])
			}
			return []byte(string(utf16.Decode(codes)))
		}
	}
	return bytes.TrimPrefix(text, []byte("\ufeff"))
}

// Read returns the decoded contents of a file of at most MaxBytes.
func Read(path string) ([]byte, error) { return ReadLimit(path, MaxBytes) }

// ReadLimit is Read with another limit.
func ReadLimit(path string, limit int64) ([]byte, error) {
	if info, err := os.Stat(path); err == nil && interrupt.MayBlock(info.Mode()) {
		return interrupt.Await(func() ([]byte, error) { return read(path, limit) })
	}
	return read(path, limit)
}

func read(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, limit+1))
	if int64(len(text)) > limit {
		return nil, fmt.Errorf("%s is larger than %d bytes", path, limit)
	}
	return Decode(text), err
}

// ReadLine returns the only line of a file that is not blank, without its line end. Spaces are kept.
func ReadLine(path string) ([]byte, error) {
	text, err := Read(path)
	if err != nil {
		return nil, err
	}
	lines := bytes.FieldsFunc(text, func(r rune) bool { return r == '\r' || r == '\n' })
	lines = slices.DeleteFunc(lines, func(line []byte) bool { return len(bytes.TrimSpace(line)) == 0 })
	switch {
	case len(lines) == 0:
		return nil, fmt.Errorf("%s is empty", path)
	case len(lines) > 1 || bytes.Contains(text, []byte{0}):
		return nil, fmt.Errorf("%s is not one line of text", path)
	}
	return lines[0], nil
}

// Write replaces a file atomically and durably, with mode 0600. A failure leaves the old file intact.
func Write(path string, text []byte) error {
	return vfs.Replace(vfs.OS(), path, ".partial-"+rand.Text()[:12], 0o600, func(f vfs.File) error {
		_, err := f.WriteAt(text, 0)
		return err
	})
}
