package catalog

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/isergate/isergate/cache/vfs"
)

// minDocument is the size below which a catalogue is always written whole, as one document.
const minDocument = 32 << 10

// written describes a catalogue file that this process has written. The zero value is any other file.
type written struct {
	info             fs.FileInfo
	version          int
	document, length int    // bytes of the document, and of the whole body
	sum              uint32 // of the body
}

// extendable reports whether bytes may be appended to the file at path. Changes never outgrow the
// document, so a rewrite costs no more than the changes before it.
func (w *written) extendable(path string, bytes int) bool {
	if w.info == nil || w.document < minDocument || w.length+bytes > min(2*w.document, maxFile-maxHeader) {
		return false
	}
	now, err := os.Lstat(path)
	if err != nil || !os.SameFile(w.info, now) || now.Size() != w.info.Size() || !now.ModTime().Equal(w.info.ModTime()) {
		return false
	}
	stat, ok := now.Sys().(*syscall.Stat_t)
	return ok && stat.Nlink == 1 // another name may be the catalogue itself, or a backup
}

// stageByAppending turns the previous catalogue into the next one, by appending the lines that it lacks.
func (f *File) stageByAppending(lines []byte) (written, error) {
	previous, w := filepath.Join(f.dir, previousName), f.previous
	file, err := f.fs.OpenFile(previous, os.O_WRONLY, 0)
	if err != nil {
		return w, err
	}
	w.length, w.sum = w.length+len(lines), crc32.Update(w.sum, castagnoli, lines)
	// Until its header changes, the file still reads as the previous catalogue.
	if _, err = file.WriteAt(lines, w.info.Size()); err == nil {
		err = f.fs.Rename(previous, f.staged())
	}
	if err == nil {
		err = writeAndSync(file, header(w.version, w.length, sealSum(w.version, w.sum, w.length)))
	}
	return w, errors.Join(err, file.Close())
}

// stageWhole writes s as one document.
func (f *File) stageWhole(s *State) (written, error) {
	text, err := Encode(*s)
	if err == nil && len(text) > maxFile {
		err = fmt.Errorf("the catalogue would be larger than %d bytes", maxFile)
	}
	if err != nil {
		return written{}, err
	}
	file, err := f.fs.OpenFile(f.staged(), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return written{}, err
	}
	var w written
	if _, body, _ := bytes.Cut(text, []byte("\n")); versionOf(*s) >= withFormat4 {
		w = written{version: versionOf(*s), document: len(body), length: len(body), sum: crc32.Checksum(body, castagnoli)}
	}
	return w, errors.Join(writeAndSync(file, text), file.Close())
}

func (f *File) staged() string { return filepath.Join(f.dir, fileName+newSuffix) }

func writeAndSync(file vfs.File, text []byte) error {
	if _, err := file.WriteAt(text, 0); err != nil {
		return err
	}
	return file.Sync()
}
