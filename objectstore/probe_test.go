package objectstore_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/objectstore"
)

// Each of these stores accepts uploads, and then fails a restore.
func TestProbeRefusesWrongListings(t *testing.T) {
	for _, fault := range []string{"oldest first", "newest first", "start must be a key", "prefix must be a directory", "one directory only"} {
		synctest.Test(t, func(t *testing.T) {
			mem := objectstore.NewMem()
			b := &changed{Bucket: mem}
			b.put = func(ctx context.Context, key string, body []byte) error {
				time.Sleep(time.Second)
				return mem.PutIfAbsent(ctx, key, body)
			}
			b.list = func(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
				if _, err := mem.Head(ctx, after); err != nil && fault == "start must be a key" {
					after = ""
				}
				page, err := mem.List(ctx, prefix, after, objectstore.MaxListPage)
				switch fault {
				case "oldest first":
					slices.SortFunc(page, func(a, b objectstore.Info) int { return a.Modified.Compare(b.Modified) })
				case "newest first":
					slices.SortFunc(page, func(a, b objectstore.Info) int { return b.Modified.Compare(a.Modified) })
				case "prefix must be a directory":
					if !strings.HasSuffix(prefix, "/") {
						page = nil
					}
				case "one directory only":
					page = slices.DeleteFunc(page, func(o objectstore.Info) bool { return strings.Contains(o.Key[len(prefix):], "/") })
				}
				return page[:min(limit, len(page))], err
			}
			if caps, err := objectstore.Probe(t.Context(), b); !errors.Is(err, objectstore.ErrUnsupported) || caps.OrderedList {
				t.Errorf("%s: %+v, %v", fault, caps, err)
			}
		})
	}
}
