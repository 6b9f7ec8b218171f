package volumelog

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// evidenceRig has a copy with a thinned object and its original, which the source has deleted.
type evidenceRig struct {
	*thinRig
	to                *memBucket
	deleter           *Deleter
	original, thinned string

	mu       sync.Mutex
	reads    []string             // of the copy
	modified map[string]time.Time // in the copy's listings
}

func newEvidenceRig(t *testing.T) *evidenceRig {
	from := newMemBucket()
	r := &evidenceRig{thinRig: newThinRig(t, from, attach3(t, from, uuid.New(), false, false)), modified: map[string]time.Time{}}
	r.thin()
	for range 2 { // checkpoints whose maps are not empty
		p, lsn, at := r.o.Stored()
		_, _, err := NewChain(r.o.Writer).Write(ctx, Checkpoint{p, lsn, at}, func(yield func(Entry, error) bool) { yield(r.kept[0], nil) }, r.table, MapOptions{Snapshots: r.table})
		noError(t, err)
		r.o.puts(1)
	}
	r.original = LogKey(r.o.id, r.start.Position())
	r.thinned, r.to = from.keys(r.original)[1], cloneBucket(from)
	r.collect()
	r.to.hook = func(op, key string) error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if op == "get" {
			r.reads = append(r.reads, key)
		}
		return nil
	}
	r.deleter = NewDeleter(&Pair{From: from, To: datedBucket{r.to, r.modified}})
	return r
}

type datedBucket struct {
	objectstore.Bucket
	modified map[string]time.Time
}

func (b datedBucket) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	page, err := b.Bucket.List(ctx, prefix, after, limit)
	for i := range page {
		page[i].Modified = b.modified[page[i].Key]
	}
	return page, err
}

// pass repeats deletions, and returns the keys that this has read in the copy.
func (r *evidenceRig) pass(keys ...string) ([]string, error) {
	r.reads = nil
	_, err := r.deleter.Delete(ctx, r.o.id, keys)
	return r.reads, err
}

// refusedPass is a pass that gathers the evidence for the original's deletion, but cannot delete it.
func (r *evidenceRig) refusedPass() {
	r.t.Helper()
	count := r.to.hook
	r.to.hook = func(op, key string) error {
		if op == "delete" {
			return objectstore.ErrInvalid
		}
		return count(op, key)
	}
	reads, err := r.pass(r.original)
	if wantErr(r.t, err, ErrDeleteRefused); !slices.Contains(reads, r.thinned) {
		r.t.Fatalf("the thinned object was not read: %v", reads)
	}
	r.to.hook = count
}

func TestDeleterReadsEvidenceOnceAndOnlyWhenDue(t *testing.T) {
	r := newEvidenceRig(t)
	reads, err := r.pass(LogKey(r.o.id, Position{Epoch: 1, Seq: 2}))
	if err != nil || slices.Contains(reads, r.thinned) || r.to.body(r.original) == nil {
		t.Fatalf("the deletion of another object has read %v: %v", reads, err)
	}
	r.refusedPass()
	reads, err = r.pass(r.original)
	if err != nil || r.to.body(r.original) != nil {
		t.Fatalf("the original remains: %v", err)
	}
	for _, key := range reads {
		if key == r.thinned || strings.HasPrefix(key, format.PartPrefix(r.o.id)) || strings.HasPrefix(key, format.SnapshotPrefix(r.o.id)) {
			t.Errorf("%s was read again", key)
		}
	}
	if n := len(r.deleter.volumes[r.o.id].collector.headers); n > 0 {
		t.Errorf("%d headers are remembered, although no deletion needs them", n)
	}
	r.b = r.to
	r.check(Reader{})
}

func TestDeleterDistrustsReplacedEvidence(t *testing.T) {
	for name, victim := range map[string]func(*evidenceRig) []string{
		"thinned object": func(r *evidenceRig) []string { return []string{r.thinned} },
		"layers":         func(r *evidenceRig) []string { return r.to.keys(format.PartPrefix(r.o.id)) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newEvidenceRig(t)
			r.refusedPass()
			flip := func(at time.Time) {
				for _, key := range victim(r) {
					body := r.to.body(key)
					body[len(body)-9] ^= 1
					r.to.set(key, body)
					r.modified[key] = at
				}
			}
			flip(time.Unix(1, 0))
			if _, _ = r.pass(r.original); r.to.body(r.original) == nil { // a damaged map is an error, and a damaged object is not
				t.Fatal("the original was deleted on outdated evidence")
			}
			flip(time.Unix(2, 0))
			if _, err := r.pass(r.original); err != nil || r.to.body(r.original) != nil {
				t.Fatalf("the original remains after a repair: %v", err)
			}
		})
	}
}

func TestScrubSkipsObjectsThatAwaitDeletion(t *testing.T) {
	r := newEvidenceRig(t)
	all := func(Position) bool { return true }
	_, err := r.deleter.pair.Scrub(ctx, r.o.id, all)
	if err != nil || slices.Contains(r.reads, r.original) || !slices.Contains(r.reads, r.thinned) {
		t.Errorf("the scrub has read %v: %v", r.reads, err)
	}
	if _, err = r.deleter.pair.Verify(ctx, r.o.id, all); err != nil || !slices.Contains(r.reads, r.original) {
		t.Errorf("the verification has read %v: %v", r.reads, err)
	}
}
