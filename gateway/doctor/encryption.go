package doctor

import (
	"cmp"
	"context"
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/disks"
)

// hasEncryptedVolumes looks at the whole site, because any node may receive a replica.
func hasEncryptedVolumes(ctx context.Context, node *api.Client) bool {
	volumes, _ := node.Volumes(ctx) // the gateway's own finding reports an error
	return slices.ContainsFunc(volumes, func(v api.Volume) bool { return v.Encoding.Encrypted })
}

// checkDiskEncryption examines the directories in which encrypted volumes are kept in plain text.
func checkDiskEncryption(c *config.Config, encryptionOf func(dir string) disks.Encryption) (found []Finding) {
	dirs := []string{c.DataDir, cmp.Or(c.Cache.JournalDir, c.DataDir), cmp.Or(c.Cache.ReadCacheDir, c.DataDir)}
	slices.Sort(dirs)
	for _, dir := range slices.Compact(dirs) {
		f := Finding{"disk encryption", OK, dir + " is encrypted", ""}
		switch encryptionOf(dir) {
		case disks.Unencrypted:
			f.Result, f.Detail = Warning, dir+" is on a disk without dm-crypt, so the local data of encrypted volumes is readable there"
			f.Remedy = "move it and swap to LUKS, unless the drive or the hypervisor encrypts them, which this check cannot see"
		case disks.UnknownEncryption:
			f.Result, f.Detail = Skipped, "cannot tell whether "+dir+" is encrypted: no disk was found below its file system"
			f.Remedy = "check it yourself: the gateway does not encrypt the local data of encrypted volumes"
		}
		found = append(found, f)
	}
	return found
}
