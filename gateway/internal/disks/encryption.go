package disks

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Encryption says whether this machine encrypts what is written to a directory. The kernel cannot
// see the encryption of a drive, a RAID controller or a hypervisor.
type Encryption int

// The values are ordered from the weakest to the strongest.
const (
	Unencrypted       Encryption = iota // a disk is reached without passing dm-crypt
	UnknownEncryption                   // no disk was found, as with ZFS, Btrfs, overlays and loop devices
	Encrypted                           // by dm-crypt or fscrypt
)

// EncryptionOf examines the file system that holds dir, or would hold it.
func EncryptionOf(dir string) Encryption {
	var stat unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, ExistingParent(dir), 0, 0, &stat) != nil {
		return UnknownEncryption
	}
	if stat.Attributes&unix.STATX_ATTR_ENCRYPTED != 0 {
		return Encrypted
	}
	return deviceEncryption(fmt.Sprintf("/sys/dev/block/%d:%d", stat.Dev_major, stat.Dev_minor))
}

// deviceEncryption follows a block device's directory in sysfs down to its disks.
func deviceEncryption(device string) Encryption {
	device, err := filepath.EvalSymlinks(device)
	if err != nil {
		return UnknownEncryption
	}
	has := func(name string) bool {
		_, err := os.Stat(filepath.Join(device, name))
		return err == nil
	}
	if has("partition") {
		return deviceEncryption(filepath.Dir(device))
	}
	// cryptsetup also names its devices CRYPT-INTEGRITY and CRYPT-VERITY, which do not encrypt.
	id, _ := os.ReadFile(filepath.Join(device, "dm", "uuid")) // only the device mapper has one
	for _, kind := range []string{"LUKS", "PLAIN", "BITLK", "TCRYPT"} {
		if strings.HasPrefix(string(id), "CRYPT-"+kind) {
			return Encrypted
		}
	}
	lower, _ := os.ReadDir(filepath.Join(device, "slaves")) // a disk has none
	if len(lower) == 0 && !has("device") {
		return UnknownEncryption
	} else if len(lower) == 0 {
		return Unencrypted
	}
	weakest := Encrypted
	for _, d := range lower {
		weakest = min(weakest, deviceEncryption(filepath.Join(device, "slaves", d.Name())))
	}
	return weakest
}
