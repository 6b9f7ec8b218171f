package volumecmd

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/isergate/isergate/gateway/diskimage"
)

func TestIncompleteDeviceHasNoHead(t *testing.T) {
	disk, old := bytes.Repeat([]byte("new "), 3<<18), bytes.Repeat([]byte("old "), 4<<18)
	write := func(device []byte, r io.Reader) ([]byte, error) {
		path := filepath.Join(t.TempDir(), "device")
		if err := os.WriteFile(path, device, 0o600); err != nil {
			t.Fatal(err)
		}
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		err = writeDevice(t.Context(), f, diskimage.ReadRaw(r, int64(len(disk))))
		after, _ := os.ReadFile(path)
		return after, err
	}
	if got, err := write(old, bytes.NewReader(disk)); err != nil || !bytes.HasPrefix(got, disk) || !bytes.Equal(got[len(disk):], old[len(disk):]) {
		t.Errorf("a whole disk: %v", err)
	}
	if got, err := write(old, bytes.NewReader(disk[:len(disk)-1])); err == nil || !bytes.HasPrefix(got, make([]byte, deviceHead)) {
		t.Errorf("an incomplete disk has a head: %v", err)
	}
	if got, err := write(old[:2<<20], bytes.NewReader(disk)); err == nil || !bytes.Equal(got, old[:2<<20]) {
		t.Errorf("a small device was written: %v", err)
	}
}
