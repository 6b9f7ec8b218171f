package disks

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestDeviceEncryption(t *testing.T) {
	sys := t.TempDir()
	for file, text := range map[string]string{
		"sda/device": "", "sda/sda1/partition": "1", "sdb/device": "", "loop0/loop/backing_file": "/image", "md0/md0p1/partition": "1",
		"luks/dm/uuid": "CRYPT-LUKS2-0123-data", "integrity/dm/uuid": "CRYPT-INTEGRITY-data", "lvm/dm/uuid": "LVM-a", "striped/dm/uuid": "LVM-b",
	} {
		path := filepath.Join(sys, file)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for _, link := range [][2]string{{"luks", "sda/sda1"}, {"integrity", "sdb"}, {"lvm", "luks"}, {"striped", "luks"}, {"striped", "sdb"}, {"md0", "luks"}} {
		dir := filepath.Join(sys, link[0], "slaves")
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.Symlink(filepath.Join(sys, link[1]), filepath.Join(dir, filepath.Base(link[1])))); err != nil {
			t.Fatal(err)
		}
	}
	for device, want := range map[string]Encryption{
		"sda": Unencrypted, "sda/sda1": Unencrypted, "integrity": Unencrypted, "striped": Unencrypted,
		"luks": Encrypted, "lvm": Encrypted, "md0/md0p1": Encrypted,
		"loop0": UnknownEncryption, "absent": UnknownEncryption,
	} {
		if got := deviceEncryption(filepath.Join(sys, device)); got != want {
			t.Errorf("%s: got %d, want %d", device, got, want)
		}
	}
}
