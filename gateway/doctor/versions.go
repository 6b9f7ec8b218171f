package doctor

import (
	"context"
	"errors"

	"github.com/isergate/isergate/internal/bucketsetup"
	"github.com/isergate/isergate/objectstore"
)

const usePolicy = `; "isergate bucket policy URL" prints the whole policy`

// checkVersions finds out whether the key can destroy the old versions of a bucket, and can restore from them.
func checkVersions(ctx context.Context, b objectstore.Bucket, c store) Finding {
	f := judgeVersions(objectstore.ProbeVersions(ctx, b))
	f.Detail += c.whoseKey()
	return f
}

func judgeVersions(key objectstore.VersionAccess, err error) Finding {
	var missing []string
	if !key.List {
		missing = append(missing, bucketsetup.ListVersions)
	}
	if !key.Read {
		missing = append(missing, bucketsetup.ReadVersions)
	}
	deny := "deny it " + bucketsetup.Actions(bucketsetup.DeleteVersion) + usePolicy
	switch {
	case key.Delete:
		return Finding{"versions", Warning, "this key can delete old versions, so whoever steals it can destroy them", deny}
	case key.DeleteUnlocked:
		return Finding{"versions", Warning, "this key can delete old versions once their locks have ended", deny}
	case errors.Is(err, objectstore.ErrUnsupported):
		return Finding{"versions", Skipped, "cannot try whether this key can delete old versions: the store names no version", "check its permissions at the store"}
	case err != nil:
		return Finding{"versions", Warning, "cannot try whether this key can delete old versions: " + err.Error(), "try again"}
	case len(missing) > 0:
		return Finding{"versions", Warning, "this key cannot delete old versions, but cannot restore from them either", "allow " + bucketsetup.Actions(missing...) + usePolicy}
	}
	return Finding{"versions", OK, "this key can read old versions, and the store has refused to let it delete one", ""}
}
