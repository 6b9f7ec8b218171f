package modeltest

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	jobs "github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
)

// traffic is what a bucket was asked to do.
type traffic struct {
	requests   int64
	puts, gets int64 // PUT and LIST; GET and HEAD
	downloaded int64
	listed     int64 // of those, in listings
	uploaded   int64
	maps       int64 // uploaded outside the log: manifests and parts
	parts      int64 // of those, outside manifests
	peak       int64 // stored bytes
}

func (t *traffic) add(u traffic) {
	t.listed += u.listed
	t.requests, t.puts, t.gets = t.requests+u.requests, t.puts+u.puts, t.gets+u.gets
	t.downloaded, t.uploaded, t.maps, t.parts = t.downloaded+u.downloaded, t.uploaded+u.uploaded, t.maps+u.maps, t.parts+u.parts
}

// purpose is the job of a request, and whether its key belongs to a volume or to a working set.
type purpose struct {
	job    jobs.Job
	volume bool
	list   bool
}

// meter is a bucket without faults or latency that counts what a provider would bill.
type meter struct {
	*shelf

	counting sync.Mutex // guards the rest
	counted  map[purpose]traffic
	peak     int64
}

func newMeter(name string) *meter {
	return &meter{shelf: &shelf{name: name, objects: map[string]shelved{}}, counted: map[purpose]traffic{}}
}

// newMirrorOf returns an empty bucket for the mirror of m.
func newMirrorOf(m *meter) *meter {
	second := newMeter(m.name + "-mirror")
	second.source = m.shelf
	return second
}

// takeEach returns the traffic since the last call, and the most that was stored meanwhile.
func (m *meter) takeEach() (each map[purpose]traffic, peak int64) {
	m.counting.Lock()
	defer m.counting.Unlock()
	each, peak, m.counted = m.counted, m.peak, map[purpose]traffic{}
	m.peak, _ = m.size()
	return each, peak
}

// take is takeEach in one sum.
func (m *meter) take() (t traffic) {
	each, peak := m.takeEach()
	for _, u := range each {
		t.add(u)
	}
	t.peak = peak
	return t
}

func (m *meter) count(ctx context.Context, key string, t traffic) {
	m.counting.Lock()
	defer m.counting.Unlock()
	p := purpose{jobs.JobOf(ctx), strings.HasPrefix(key, "volumes/"), strings.HasPrefix(key, "working-sets/")}
	t.requests = 1
	t.add(m.counted[p])
	stored, _ := m.size()
	m.counted[p], m.peak = t, max(m.peak, stored)
}

func (m *meter) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	t := traffic{puts: 1, uploaded: int64(len(body))}
	if !strings.Contains(key, "/log/") {
		t.maps = t.uploaded
		if !strings.Contains(key, "/checkpoint/") && !strings.Contains(key, "/snapshot/") {
			t.parts = t.uploaded
		}
	}
	defer m.count(ctx, key, t)
	return m.shelf.PutIfAbsent(ctx, key, body)
}

// Delete counts one request for a batch, as S3 does.
func (m *meter) Delete(ctx context.Context, keys ...string) error {
	if len(keys) > 0 {
		m.count(ctx, keys[0], traffic{})
	}
	return m.shelf.Delete(ctx, keys...)
}

func (m *meter) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	body, err := m.shelf.Get(ctx, key, limit)
	m.count(ctx, key, traffic{gets: 1, downloaded: int64(len(body))})
	return body, err
}

func (m *meter) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	n, err := m.shelf.GetRange(ctx, key, off, into)
	m.count(ctx, key, traffic{gets: 1, downloaded: int64(n)})
	return n, err
}

func (m *meter) Head(ctx context.Context, key string) (objectstore.Info, error) {
	m.count(ctx, key, traffic{gets: 1})
	return m.shelf.Head(ctx, key)
}

// listedBytes is about what S3 sends for each key of a listing.
const listedBytes = 300

func (m *meter) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	page, err := m.shelf.List(ctx, prefix, after, limit)
	m.count(ctx, prefix, traffic{puts: 1, downloaded: int64(len(page)) * listedBytes, listed: int64(len(page)) * listedBytes})
	return page, err
}

// copy returns another bucket with the same objects.
func (m *meter) copy() *meter {
	c := newMeter(m.name + "-copy")
	m.mu.Lock()
	defer m.mu.Unlock()
	c.objects, c.keys, c.bytes = maps.Clone(m.objects), slices.Clone(m.keys), m.bytes
	return c
}
