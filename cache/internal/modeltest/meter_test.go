package modeltest

import (
	"context"
	"strings"
	"sync"

	"github.com/isergate/isergate/objectstore"
)

// traffic is what a bucket was asked to do.
type traffic struct {
	requests   int64
	downloaded int64
	uploaded   int64
	maps       int64 // uploaded outside the log: manifests and parts
	parts      int64 // of those, outside manifests
	peak       int64 // stored bytes
}

// meter is a bucket without faults or latency that counts what a provider would bill.
type meter struct {
	*objectstore.Mem
	name string

	mu              sync.Mutex // guards the rest
	counted         traffic
	stored, objects int64
}

func newMeter(name string) *meter { return &meter{Mem: objectstore.NewMem(), name: name} }

func (m *meter) URL() string { return "mem:" + m.name }

// take returns the traffic since the last call.
func (m *meter) take() traffic {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.counted
	m.counted = traffic{peak: m.stored}
	return t
}

// size returns the bytes and the number of the stored objects.
func (m *meter) size() (bytes, objects int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.stored, m.objects
}

func (m *meter) request(downloaded int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counted.requests++
	m.counted.downloaded += int64(downloaded)
}

func (m *meter) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, n := &m.counted, int64(len(body))
	c.requests++
	c.uploaded += n
	if !strings.Contains(key, "/log/") {
		c.maps += n
		if !strings.Contains(key, "/checkpoint/") && !strings.Contains(key, "/snapshot/") {
			c.parts += n
		}
	}
	err := m.Mem.PutIfAbsent(ctx, key, body)
	if err == nil {
		m.stored, m.objects = m.stored+n, m.objects+1
		c.peak = max(c.peak, m.stored)
	}
	return err
}

// Delete counts one request for a batch, as S3 does.
func (m *meter) Delete(ctx context.Context, keys ...string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counted.requests++
	for _, key := range keys {
		info, err := m.Mem.Head(ctx, key)
		if err := m.Mem.Delete(ctx, key); err != nil {
			return err
		}
		if err == nil {
			m.stored, m.objects = m.stored-info.Size, m.objects-1
		}
	}
	return nil
}

func (m *meter) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	body, err := m.Mem.Get(ctx, key, limit)
	m.request(len(body))
	return body, err
}

func (m *meter) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	n, err := m.Mem.GetRange(ctx, key, off, into)
	m.request(n)
	return n, err
}

func (m *meter) Head(ctx context.Context, key string) (objectstore.Info, error) {
	m.request(0)
	return m.Mem.Head(ctx, key)
}

// listedBytes is about what S3 sends for each key of a listing.
const listedBytes = 300

func (m *meter) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	page, err := m.Mem.List(ctx, prefix, after, limit)
	m.request(len(page) * listedBytes)
	return page, err
}

// all lists the bucket, uncounted.
func (m *meter) all(w *world) (all []objectstore.Info) {
	for after := ""; ; after = all[len(all)-1].Key {
		page, err := m.Mem.List(w.ctx, "", after, 1000)
		w.must("list", err)
		if all = append(all, page...); len(page) == 0 {
			return all
		}
	}
}

// copy returns another bucket with the same objects.
func (m *meter) copy(w *world) *meter {
	c := newMeter(m.name + "-copy")
	for _, o := range m.all(w) {
		body, err := m.Mem.Get(w.ctx, o.Key, o.Size)
		w.must("copy", err)
		w.must("copy", c.PutIfAbsent(w.ctx, o.Key, body))
	}
	return c
}
