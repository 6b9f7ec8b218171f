package testsite

import (
	"strings"
	"sync"

	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
)

// Quotas maps the URL of a directory bucket to its limit in bytes.
var Quotas sync.Map

func init() {
	buckets.OpenHook = func(b objectstore.Bucket) objectstore.Bucket {
		if !strings.HasPrefix(b.URL(), "file:") {
			return b
		}
		return faulty.WithQuota(b, func() int64 {
			if limit, ok := Quotas.Load(b.URL()); ok {
				return limit.(int64)
			}
			return -1
		})
	}
}
