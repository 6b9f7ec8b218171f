package diskimage

import (
	"context"
	"fmt"
	"io/fs"
	"os"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"
)

// chainFile is a file of a Backing, as CheckBacking found it.
type chainFile struct {
	path, format string
	info         fs.FileInfo
}

// fingerprint is a hash of the sizes and modification times of some files, or "" for none. An overlay
// records that of its backing files, so the next export need not read them unless one has changed.
func fingerprint(files []chainFile) string {
	if len(files) == 0 {
		return ""
	}
	var all []byte
	for _, f := range files {
		all = appendPair(all, f.info.Size(), f.info.ModTime().UnixNano())
	}
	return fmt.Sprintf("%016x", xxh3.Hash(all))
}

// NeedsReading reports whether Verify has to read the whole disk. That is so if the earlier export
// has no checksum, or if a file of its chain has been written, merged or copied since that export.
func (b *Backing) NeedsReading() bool { return b.checksum == nil }

// Verify fails if the chain needs reading and does not match its checksum. A chain without one is
// taken as it is. report, if set, is called with the offset reached. Changes.WriteQcow2 calls Verify
// if the caller has not.
func (b *Backing) Verify(ctx context.Context, report func(offset int64)) error {
	if !b.NeedsReading() {
		return nil
	}
	got, err := b.read(func(disk chain) (checksum, error) { return checksumOf(ctx, disk, report) })
	if err != nil {
		return err
	}
	if want := b.export.checksum; want != nil && got != *want {
		return invalidf("it %s: put intact copies back, or start a new chain with a full export", mismatch(b.export.origin.Name))
	}
	b.checksum = &got
	return nil
}

// read opens the chain for sum. It fails if a file has changed since CheckBacking.
func (b *Backing) read(sum func(chain) (checksum, error)) (none checksum, _ error) {
	var disk chain
	for _, file := range b.files {
		f, err := os.OpenFile(file.path, os.O_RDONLY|unix.O_NONBLOCK, 0) // a FIFO would block
		if err != nil {
			return none, err
		}
		defer f.Close()
		in := &input{file: f, size: file.info.Size()}
		var l layer = in
		if file.format == Qcow2 {
			if l, _, err = openQcow2(in); err != nil {
				return none, fmt.Errorf("backing file %q: %w", file.path, err)
			}
		}
		disk = append(disk, l)
	}
	s, err := sum(disk)
	for _, file := range b.files {
		if now, err := os.Stat(file.path); err != nil {
			return none, err
		} else if !sameSizeAndTime(now, file.info) {
			return none, fmt.Errorf("%w: the backing file %q changed during the export: stop what writes it, and repeat the export", ErrInUse, file.path)
		}
	}
	return s, err
}
