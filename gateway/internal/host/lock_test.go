package host

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"
)

func TestReleaseWhileDescriptorIsShared(t *testing.T) {
	dir := t.TempDir()
	for range 2 {
		lock, err := LockDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := LockDir(dir); !errors.Is(err, ErrLocked) {
			t.Errorf("second lock: %v", err)
		}
		inherited, err := unix.Dup(int(lock.f.Fd())) // as in a child between fork and exec
		if err != nil {
			t.Fatal(err)
		}
		defer unix.Close(inherited)
		if err := lock.Release(); err != nil {
			t.Fatal(err)
		}
	}
}
