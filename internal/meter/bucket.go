package meter

import (
	"context"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// Counts are requests, failed ones included, and the bytes that they moved.
type Counts struct {
	Get    int64 `json:"get,omitempty"`
	Put    int64 `json:"put,omitempty"`
	Head   int64 `json:"head,omitempty"`
	List   int64 `json:"list,omitempty"`
	Delete int64 `json:"delete,omitempty"`

	UploadedBytes   int64 `json:"uploaded_bytes,omitempty"`
	DownloadedBytes int64 `json:"downloaded_bytes,omitempty"` // of objects
	ListedBytes     int64 `json:"listed_bytes,omitempty"`     // of the replies to List, estimated
}

// Add adds other to c.
func (c *Counts) Add(other Counts) {
	c.Get += other.Get
	c.Put += other.Put
	c.Head += other.Head
	c.List += other.List
	c.Delete += other.Delete
	c.UploadedBytes += other.UploadedBytes
	c.DownloadedBytes += other.DownloadedBytes
	c.ListedBytes += other.ListedBytes
}

// The XML of an S3 listing takes about this many bytes, apart from the keys.
const (
	listPageBytes  = 250
	listEntryBytes = 200
)

// counted reports each request when it has ended.
type counted struct {
	objectstore.Bucket
	note   func(ctx context.Context, key string, c Counts)
	volume any // a uuid.UUID for the meters below, or nil
}

// Wrap returns b with its requests counted under a canonical URL. It belongs below all retries.
// headsFirst says that b sends a HEAD before each PUT.
func (m *Meter) Wrap(b objectstore.Bucket, url string, headsFirst bool) objectstore.Bucket {
	return &counted{Bucket: b, note: func(ctx context.Context, key string, c Counts) {
		if headsFirst {
			c.Head += c.Put
		}
		job := JobOf(ctx)
		volume, found := ctx.Value(volumeKey{}).(uuid.UUID)
		if !found {
			volume = VolumeOf(key)
		}
		administrative := job == Other && volume != uuid.Nil // such as a takeover or a purge
		m.add(volume, Account{url, job, administrative || isOnce(ctx, job)}, c)
	}}
}

// ForVolume returns b as one volume uses it. Each request is passed to note, and a Meter charges it
// to that volume, even if the object is an ancestor's.
func ForVolume(b objectstore.Bucket, volume uuid.UUID, note func(Counts)) objectstore.Bucket {
	return &counted{b, func(_ context.Context, _ string, c Counts) { note(c) }, volume}
}

// Note counts a request that is not a method of objectstore.Bucket. b is a result of Wrap, or
// unwraps to one.
func Note(ctx context.Context, b objectstore.Bucket, key string, c Counts) {
	if metered, ok := b.(*counted); ok {
		metered.note(ctx, key, c)
	} else if wrapper, ok := b.(objectstore.Wrapper); ok {
		Note(ctx, wrapper.Unwrap(), key, c)
	}
}

// VolumeOf returns the volume under whose prefix a key lies, or uuid.Nil.
func VolumeOf(key string) uuid.UUID {
	const length = 36
	top, rest, _ := strings.Cut(key, "/")
	if byVolume := top == "volumes" || top == "working-sets"; byVolume && len(rest) >= length {
		if id, err := uuid.Parse(rest[:length]); err == nil {
			return id
		}
	}
	return uuid.Nil
}

func (b *counted) tag(ctx context.Context) context.Context {
	if b.volume == nil {
		return ctx
	}
	return context.WithValue(ctx, volumeKey{}, b.volume)
}

var (
	_ objectstore.PageLister = (*counted)(nil)
	_ objectstore.Wrapper    = (*counted)(nil)
)

// Unwrap lets package objectstore reach the store's settings and credentials.
func (b *counted) Unwrap() objectstore.Bucket { return b.Bucket }

func (b *counted) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	err := b.Bucket.PutIfAbsent(b.tag(ctx), key, body)
	c := Counts{Put: 1}
	if err == nil {
		c.UploadedBytes = int64(len(body))
	}
	b.note(ctx, key, c)
	return err
}

func (b *counted) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	body, err := b.Bucket.Get(b.tag(ctx), key, limit)
	b.note(ctx, key, Counts{Get: 1, DownloadedBytes: int64(len(body))})
	return body, err
}

func (b *counted) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	n, err := b.Bucket.GetRange(b.tag(ctx), key, off, into)
	b.note(ctx, key, Counts{Get: 1, DownloadedBytes: int64(n)})
	return n, err
}

func (b *counted) Head(ctx context.Context, key string) (objectstore.Info, error) {
	info, err := b.Bucket.Head(b.tag(ctx), key)
	b.note(ctx, key, Counts{Head: 1})
	return info, err
}

func (b *counted) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	page, err := b.Bucket.List(b.tag(ctx), prefix, after, limit)
	b.note(ctx, prefix, listed(page, len(prefix)+len(after), err))
	return page, err
}

// ListPage passes objectstore.ListPage on.
func (b *counted) ListPage(ctx context.Context, prefix, token string) ([]objectstore.Info, string, error) {
	page, next, err := objectstore.ListPage(b.tag(ctx), b.Bucket, prefix, token)
	b.note(ctx, prefix, listed(page, len(prefix)+len(token), err))
	return page, next, err
}

// listed counts a listing, whose reply repeats some bytes of the request.
func listed(page []objectstore.Info, repeated int, err error) Counts {
	c := Counts{List: 1}
	if err == nil {
		c.ListedBytes = int64(listPageBytes + repeated)
	}
	for _, o := range page {
		c.ListedBytes += int64(listEntryBytes + len(o.Key))
	}
	return c
}

func (b *counted) Delete(ctx context.Context, keys ...string) error {
	err := b.Bucket.Delete(b.tag(ctx), keys...)
	if len(keys) > 0 {
		b.note(ctx, keys[0], Counts{Delete: 1})
	}
	return err
}
