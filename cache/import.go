package cache

import "github.com/isergate/isergate/objectstore/volumelog"

// ImportDigests returns the store for the digests of a volume's import, in its present bucket.
func ImportDigests(v *Volume) volumelog.DigestStore {
	return volumelog.DigestStore{Bucket: v.home.Bucket, Volume: v.id, Keys: v.home.Keys}
}
