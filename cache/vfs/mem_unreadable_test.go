package vfs

import (
	"bytes"
	"errors"
	"os"
	"syscall"
	"testing"
)

func TestUnreadableBlockLastsUntilItIsOverwritten(t *testing.T) {
	m := NewMem()
	good, bad := bytes.Repeat([]byte{'g'}, pageSize), bytes.Repeat([]byte{'b'}, pageSize)
	if err := WriteFile(m, "/f", append(bytes.Clone(good), bad...), 0o600); err != nil {
		t.Fatal(err)
	}
	if n := m.MakeUnreadable(func(_ string, data []byte) bool { return bytes.Equal(data, bad) }); n != 1 {
		t.Fatalf("%d blocks match, want 1", n)
	}
	for name, cure := range map[string]func(*Mem, File) error{
		"overwritten": func(_ *Mem, f File) error { _, err := f.WriteAt(good, pageSize); return err },
		"recovered":   func(m *Mem, _ File) error { m.MakeReadable(); return nil },
	} {
		clone, p := m.CrashClone(nil, CrashOptions{Survive: SurviveNone}), make([]byte, 2*pageSize)
		f, err := clone.OpenFile("/f", os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		if n, err := f.ReadAt(p, 0); n != pageSize || !errors.Is(err, syscall.EIO) {
			t.Errorf("read %d bytes with %v, want one block and EIO", n, err)
		}
		if err := cure(clone, f); err != nil {
			t.Fatal(err)
		}
		if _, err := f.ReadAt(p, 0); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
