package doctor

import (
	"testing"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/disks"
)

func TestDiskEncryption(t *testing.T) {
	kinds := map[string]disks.Encryption{"/data": disks.Encrypted, "/journal": disks.Unencrypted, "/reads": disks.UnknownEncryption}
	of := func(dir string) disks.Encryption { return kinds[dir] }
	found := checkDiskEncryption(&config.Config{DataDir: "/data", Cache: config.Cache{JournalDir: "/journal", ReadCacheDir: "/reads"}}, of)
	expect(t, OK, "/data", found...)
	expect(t, Warning, "/journal", found...)
	expect(t, Skipped, "cannot tell whether /reads", found...)
	if found := checkDiskEncryption(&config.Config{DataDir: "/data"}, of); len(found) != 1 {
		t.Errorf("one directory: %q", found)
	}
}
