package buckettest

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/isergate/isergate/objectstore"
)

// Locked is a bucket in memory that is an objectstore.Locker. It keeps no versions, and Close does nothing.
type Locked struct {
	*objectstore.Mem
	days int

	mu                sync.Mutex // guards what follows
	extended          map[string]extension
	reads, extensions int64
	readErr, setErr   error
	redates           bool
}

type extension struct {
	objectstore.Lock
	uploaded, at time.Time
}

// NewLocked returns an empty bucket with a default retention of some days.
func NewLocked(days int) *Locked {
	return &Locked{Mem: objectstore.NewMem(), days: days, extended: map[string]extension{}}
}

// Fail sets the errors of Lock and SetLock.
func (b *Locked) Fail(read, set error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.readErr, b.setErr = read, set
}

// Redate makes Head return the time of an object's last extension, as Ceph 16 does.
func (b *Locked) Redate() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.redates = true
}

// Requests returns the number of calls of Lock and SetLock.
func (b *Locked) Requests() (reads, extensions int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.reads, b.extensions
}

// FirstEnd returns the object whose lock ends first, outside reserve/ and probe/.
func (b *Locked) FirstEnd() (key string, until time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for after := ""; ; {
		page, _ := b.List(context.Background(), "", after, objectstore.MaxListPage) // it cannot fail
		if len(page) == 0 {
			return key, until
		}
		for _, o := range page {
			needed := !strings.HasPrefix(o.Key, "reserve/") && !strings.HasPrefix(o.Key, "probe/")
			l := b.lockOfLocked(o)
			if endsFirst := key == "" || l.Until.Before(until); needed && endsFirst {
				key, until = o.Key, l.Until
			}
			after = o.Key
		}
	}
}

func (b *Locked) lockOfLocked(o objectstore.Info) objectstore.Lock {
	if e := b.extended[o.Key]; e.uploaded.Equal(o.Modified) {
		return e.Lock
	}
	return objectstore.Lock{Mode: "COMPLIANCE", Until: o.Modified.Add(time.Duration(b.days) * 24 * time.Hour)}
}

// Head implements objectstore.Bucket.
func (b *Locked) Head(ctx context.Context, key string) (objectstore.Info, error) {
	o, err := b.Mem.Head(ctx, key)
	b.mu.Lock()
	defer b.mu.Unlock()
	if e, found := b.extended[key]; found && b.redates {
		o.Modified = e.at
	}
	return o, err
}

// Close implements objectstore.Bucket.
func (b *Locked) Close() error { return nil }

// Retention implements objectstore.Locker.
func (b *Locked) Retention(context.Context) (objectstore.Retention, error) {
	return objectstore.Retention{Versioned: true, VersionDays: b.days, Locked: true, LockDays: b.days, LockMode: "COMPLIANCE"}, nil
}

// Lock implements objectstore.Locker.
func (b *Locked) Lock(ctx context.Context, key string) (objectstore.Lock, error) {
	o, err := b.Mem.Head(ctx, key)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.reads++; err != nil {
		return objectstore.Lock{}, err
	}
	return b.lockOfLocked(o), b.readErr
}

// SetLock implements objectstore.Locker.
func (b *Locked) SetLock(ctx context.Context, key string, l objectstore.Lock) error {
	o, err := b.Mem.Head(ctx, key)
	b.mu.Lock()
	defer b.mu.Unlock()
	switch b.extensions++; {
	case err != nil:
		return err
	case b.setErr != nil:
		return b.setErr
	case l.Until.Before(b.lockOfLocked(o).Until):
		return objectstore.ErrDenied
	}
	b.extended[key] = extension{l, o.Modified, time.Now()}
	return nil
}
