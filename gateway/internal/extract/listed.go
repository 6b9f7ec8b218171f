package extract

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// maxChases is how often a reader follows a log beyond its listing.
const maxChases = 3

// AsListed returns a view of a bucket in which a reader finds the end of a busy volume's log.
//
// After the last listed object, a reader tries the next key, and lists again if that exists. It never
// finishes while the owner uploads more often than those requests take. After maxChases, the view
// therefore reports that key as absent, which it was at the listing. The reader thus still gets all that
// was uploaded before it began. Use the view only to read logs and maps.
func AsListed(b objectstore.Bucket) objectstore.Bucket {
	return &asListed{Bucket: b, logs: map[uuid.UUID]listedLog{}}
}

type asListed struct {
	objectstore.Bucket

	mu   sync.Mutex
	logs map[uuid.UUID]listedLog
}

// listedLog is the end of a volume's log.
type listedLog struct {
	last   string // no key follows it; empty once the reader has seen anything newer
	chases int
}

// List implements objectstore.Bucket.
func (b *asListed) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	page, err := b.Bucket.List(ctx, prefix, after, limit)
	id := volumelog.ParseKey(prefix).Volume
	b.mu.Lock()
	defer b.mu.Unlock()
	log := b.logs[id]
	reachesEnd := err == nil && strings.HasSuffix(prefix, "/log/") && limit > 1 && len(page) < limit
	switch {
	case reachesEnd && len(page) > 0:
		log.last = page[len(page)-1].Key
	case reachesEnd:
		log.last = after
	case len(page) > 0: // such as a new checkpoint or epoch, which proves that the log goes on
		log.last = ""
	}
	b.logs[id] = log
	return page, err
}

// GetRange implements objectstore.Bucket.
func (b *asListed) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	k := volumelog.ParseKey(key)
	b.mu.Lock()
	log := b.logs[k.Volume]
	b.mu.Unlock()
	unlisted := !k.Log.IsZero() && log.last != "" && key > log.last
	if unlisted && log.chases >= maxChases {
		return 0, fmt.Errorf("%s: %w", key, objectstore.ErrNotFound)
	}
	n, err := b.Bucket.GetRange(ctx, key, off, into)
	if unlisted && err == nil {
		b.mu.Lock()
		b.logs[k.Volume] = listedLog{chases: log.chases + 1}
		b.mu.Unlock()
	}
	return n, err
}
