// Package envelope wraps a JSON document so that a file says what it is, by which version it was written, and whether it is whole.
//
//	MAGIC SP version SP length SP crc32c LF
//	JSON, length bytes
//
// version and length are decimal, crc32c is eight hexadecimal digits over "version SP length LF" and the JSON (Castagnoli). Nothing follows.
package envelope

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strconv"
	"strings"
)

// Errors of Decode.
var (
	// ErrCorrupt: the bytes are not what Encode wrote.
	ErrCorrupt = errors.New("is damaged")
	// ErrVersion: a program that knows more wrote the document.
	ErrVersion = errors.New("has an unsupported version")
)

const maxHeader = 128

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(version, length int, body []byte) uint32 {
	return crc32.Update(crc32.Checksum(fmt.Appendf(nil, "%d %d\n", version, length), castagnoli), castagnoli, body)
}

// Encode returns v in an envelope. Magic has no spaces.
func Encode(magic string, version int, v any) ([]byte, error) {
	body, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	text := fmt.Appendf(nil, "%s %d %d %08x\n", magic, version, len(body), checksum(version, len(body), body))
	return append(text, body...), nil
}

// Decode reads into v what Encode wrote with the same magic and version. Other versions are ErrVersion, everything else that
// Encode does not write is ErrCorrupt.
func Decode(text []byte, magic string, version int, v any) error {
	corrupt := func(format string, args ...any) error {
		return fmt.Errorf("%s %w: %s", magic, ErrCorrupt, fmt.Sprintf(format, args...))
	}
	head, body, ok := bytes.Cut(text, []byte("\n"))
	if !ok || len(head) > maxHeader {
		return corrupt("no header line")
	}
	fields := strings.Split(string(head), " ")
	if fields[0] != magic || len(fields) < 2 {
		return corrupt("wrong file type")
	}
	number, err := strconv.Atoi(fields[1])
	if err != nil {
		return corrupt("version %q", fields[1])
	}
	if number != version {
		return fmt.Errorf("%s %w: %d, not %d", magic, ErrVersion, number, version)
	}
	if len(fields) != 4 {
		return corrupt("%d fields in the header", len(fields))
	}
	if length, err := strconv.Atoi(fields[2]); err != nil || length != len(body) {
		return corrupt("%d bytes where the header says %q", len(body), fields[2])
	}
	if sum, err := strconv.ParseUint(fields[3], 16, 32); err != nil || uint32(sum) != checksum(version, len(body), body) {
		return corrupt("the checksum does not match")
	}
	if err := Strict(body, v); err != nil {
		return corrupt("%v", err)
	}
	return nil
}

// Strict decodes one JSON document without unknown fields, and nothing behind it.
func Strict(text []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(v); err != nil {
		return err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return errors.New("trailing data after the document")
	}
	return nil
}
