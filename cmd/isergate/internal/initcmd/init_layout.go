package initcmd

import (
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/bucketsetup"
	"github.com/isergate/isergate/internal/storeterms"
)

// layoutWarning says if a new site's store cannot protect deleted objects as the settings expect, or at all.
func layoutWarning(b config.Bucket) string {
	store := storeterms.OfBucket(b.URL)
	noLocks := store.LayoutWarning(bucketsetup.Locked)
	if b.ExtendLocks && noLocks != "" {
		return "bucket.extend_locks has no effect. " + noLocks
	}
	return store.LayoutWarning(bucketsetup.Versioned)
}
