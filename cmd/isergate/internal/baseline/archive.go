package baseline

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/klauspost/compress/zstd"
)

// sizeRecord is the PAX record with a file's full size. An archive omits trailing zeros, because
// journals and map files have hundreds of megabytes of them.
const sizeRecord = "ISERGATE.size"

// Pack writes the directories and regular files under dir to a .tar.zst archive.
func Pack(archive, dir string) error {
	var packed bytes.Buffer
	z, err := zstd.NewWriter(&packed, zstd.WithEncoderLevel(zstd.SpeedBestCompression))
	if err != nil {
		return err
	}
	w := tar.NewWriter(z)
	err = fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		h := &tar.Header{Name: name, Mode: int64(info.Mode().Perm()), ModTime: info.ModTime(), Format: tar.FormatPAX}
		if info.IsDir() {
			h.Typeflag = tar.TypeDir
			return w.WriteHeader(h)
		} else if !info.Mode().IsRegular() {
			return nil
		}
		data, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		data = bytes.TrimRight(data, "\x00")
		h.Size, h.PAXRecords = int64(len(data)), map[string]string{sizeRecord: fmt.Sprint(info.Size())}
		if err := w.WriteHeader(h); err != nil {
			return err
		}
		_, err = w.Write(data)
		return err
	})
	if err := errors.Join(err, w.Close(), z.Close()); err != nil {
		return err
	}
	return os.WriteFile(archive, packed.Bytes(), 0o644)
}

// Unpack extracts an archive that Pack wrote into dir. Trailing zeros become holes.
func Unpack(archive, dir string) error {
	packed, err := os.ReadFile(archive)
	if err != nil {
		return err
	}
	z, err := zstd.NewReader(bytes.NewReader(packed))
	if err != nil {
		return err
	}
	defer z.Close()
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if err == io.EOF {
			return nil
		} else if err == nil {
			err = extract(dir, h, r)
		}
		if err != nil {
			return fmt.Errorf("cannot unpack %s: %w", archive, err)
		}
	}
}

func extract(dir string, h *tar.Header, content io.Reader) error {
	if !filepath.IsLocal(h.Name) {
		return fmt.Errorf("%q is outside the directory", h.Name)
	}
	path, mode := filepath.Join(dir, h.Name), fs.FileMode(h.Mode)
	if h.Typeflag == tar.TypeDir {
		return os.MkdirAll(path, mode)
	}
	size, err := strconv.ParseInt(h.PAXRecords[sizeRecord], 10, 64)
	if err != nil {
		return fmt.Errorf("size of %s: %w", h.Name, err)
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	return errors.Join(err, f.Truncate(size), f.Close(), os.Chtimes(path, h.ModTime, h.ModTime))
}
