package mirror

import (
	"context"
	"sync/atomic"
	"time"
)

const (
	// slowUpload is the duration from which an upload to the source is a sign of a busy link.
	slowUpload = time.Second
	// yieldAfter is how long the mirrors still yield after such an upload has ended.
	yieldAfter = 5 * time.Second
)

// link tells whether the node's own uploads are slow. It judges them by duration and not by number,
// because a busy node always has some in flight, and its mirrors must still catch up.
type link struct {
	slow  atomic.Int64              // uploads in flight for at least slowUpload
	until atomic.Pointer[time.Time] // yieldAfter from the end of the last one
}

// watch times an upload to the source. The caller calls end when the upload has ended.
func (l *link) watch() (end func()) {
	timer := time.AfterFunc(slowUpload, func() { l.slow.Add(1) })
	return func() {
		if !timer.Stop() {
			l.until.Store(new(time.Now().Add(yieldAfter)))
			l.slow.Add(-1)
		}
	}
}

func (l *link) busy() bool {
	until := l.until.Load()
	return l.slow.Load() > 0 || until != nil && time.Now().Before(*until)
}

// rate returns the limit that applies now, in bytes per second, or 0.
func (m *Mirror) rate() int64 {
	if m.Rate == nil || m.urgent.Load() > 0 {
		return 0
	}
	return m.Rate()
}

// reserve admits a download. Each mirror has its own semaphore, so that a hung one blocks no other,
// and the weight leaves it only its share. One object is always admitted, and only one while the
// node's own uploads are slow.
func (m *Mirror) reserve(ctx context.Context, bytes int64) (release func(), err error) {
	all := m.set.opt.MemoryBytes / 2
	bytes = min(bytes*int64(len(m.set.All())), all)
	if m.set.link.busy() && m.urgent.Load() == 0 {
		bytes = all
	}
	if err := m.downloads.Acquire(ctx, bytes); err != nil {
		return nil, err
	}
	return func() { m.downloads.Release(bytes) }, nil
}
