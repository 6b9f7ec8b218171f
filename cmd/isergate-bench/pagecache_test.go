package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestLimitPageCache(t *testing.T) {
	s := &site{harness: &harness{dir: t.TempDir()}}
	if strings.HasPrefix(fileSystem(s.dir), "tmpfs") {
		t.Skip("files in memory cannot leave the page cache")
	}
	const size = 128 * evictionUnit
	if err := errors.Join(os.WriteFile(filepath.Join(s.dir, "data"), make([]byte, size), 0o600), s.eachFile(unix.Fdatasync)); err != nil {
		t.Fatal(err)
	}
	if err := s.limitPageCache(size / 4); err != nil {
		t.Fatal(err)
	}
	// The choice is random. Half the file is over six standard deviations above the limit.
	if cached, err := s.pageCacheBytes(); err != nil || cached == 0 || cached > size/2 {
		t.Errorf("%d bytes are cached (%v), want about %d", cached, err, size/4)
	}
}
