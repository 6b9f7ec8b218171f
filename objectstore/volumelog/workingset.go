package volumelog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// MaxWorkingSetBytes is the largest payload of a working set.
const MaxWorkingSetBytes = 2 << 20

const (
	// Working sets lie outside "volumes/", so nothing takes one for a part or a trace of a volume.
	workingSetsPrefix = "working-sets/"
	magicWorkingSet   = "ISERGWKS"

	workingSetPage     = 16 // how many revisions one call lists, and may delete
	workingSetAttempts = 3  // against concurrent writers
)

// workingSetID names a list. The snapshot is uuid.Nil for the volume's own.
type workingSetID struct{ volume, snapshot uuid.UUID }

func workingSetPrefix(volume uuid.UUID) string { return workingSetsPrefix + volume.String() + "/" }

func (id workingSetID) prefix() string {
	return workingSetPrefix(id.volume) + id.snapshot.String() + "/"
}

type workingSetKey struct {
	workingSetID
	revision uint64
}

// String inverts the revision, so that the first page of a listing has the newest one.
func (k workingSetKey) String() string { return fmt.Sprintf("%s%016x", k.prefix(), ^k.revision) }

func (k workingSetKey) sameList(other workingSetKey) bool {
	return k.workingSetID == other.workingSetID
}

func parseWorkingSetKey(key string) (k workingSetKey, ok bool) {
	parts := strings.Split(key, "/")
	if len(parts) != 4 {
		return k, false
	}
	k.volume, _ = uuid.Parse(parts[1]) // an invalid part fails the comparison below
	k.snapshot, _ = uuid.Parse(parts[2])
	inverted, _ := strconv.ParseUint(parts[3], 16, 64)
	k.revision = ^inverted
	return k, k.String() == key && k.revision != 0 && k.revision <= math.MaxInt64
}

func (k workingSetKey) sidecar() sidecar {
	return sidecar{
		magic: magicWorkingSet, purpose: "working set", limit: MaxWorkingSetBytes + sidecarOverhead,
		key: k.String(), name: le.AppendUint64(slices.Concat(k.volume[:], k.snapshot[:]), k.revision),
	}
}

// revisions returns the newest revisions of the list, in descending order.
func (id workingSetID) revisions(ctx context.Context, b objectstore.Bucket) ([]workingSetKey, error) {
	page, err := steady(b).List(ctx, id.prefix(), "", workingSetPage)
	if err != nil {
		return nil, about("list", id.prefix(), err)
	}
	return workingSetKeys(page), nil
}

func workingSetKeys(page []objectstore.Info) (keys []workingSetKey) {
	for _, o := range page {
		if k, ok := parseWorkingSetKey(o.Key); ok {
			keys = append(keys, k)
		}
	}
	return keys
}

// listWorkingSets returns the revisions of all lists of a volume. Those of one list are adjacent,
// and in descending order.
func listWorkingSets(ctx context.Context, b objectstore.Bucket, volume uuid.UUID) (keys []workingSetKey, err error) {
	err = eachPage(ctx, steady(b), workingSetPrefix(volume), "", func(page []objectstore.Info) error {
		keys = append(keys, workingSetKeys(page)...)
		return nil
	})
	return keys, err
}

// WorkingSetOf returns the volume whose working sets a key or a prefix belongs to, or uuid.Nil.
func WorkingSetOf(key string) uuid.UUID {
	if rest, found := strings.CutPrefix(key, workingSetsPrefix); found {
		name, _, _ := strings.Cut(rest, "/")
		if id, err := uuid.Parse(name); err == nil {
			return id
		}
	}
	return uuid.Nil
}

// WorkingSetStore holds the list of the data that hosts read from a volume. It needs format level 7.
// The list is only a hint. Any number of nodes may call both methods concurrently.
type WorkingSetStore struct {
	Bucket objectstore.Bucket
	// Snapshot is uuid.Nil for a volume's own list. Otherwise this is the list that the clones of
	// that snapshot of Volume share, which their owners write and read with the clone's Keys.
	Volume, Snapshot uuid.UUID
	Keys             *Keys
	// Term, if set, is that of the volume's owner. Store then makes one more request for the volume's
	// own list, and returns ErrFenced after a takeover or a purge.
	Term Term
}

func (s WorkingSetStore) id() workingSetID { return workingSetID{s.Volume, s.Snapshot} }

// secret returns the data key of Volume, or nil if it has none. An encrypted clone has the keys of
// all its encrypted ancestors.
func (s WorkingSetStore) secret(ctx context.Context) (*format.DataKey, error) {
	if !s.Keys.Encrypted() {
		return nil, nil
	}
	_, err := s.Keys.of(ctx, s.Bucket, s.Keys.id)
	return s.Keys.loaded()[s.Volume], err
}

// Load returns the newest list, with two requests. Without a list, the revision is 0. The payload is
// nil if the list is corrupt, oversized or archived, or fails authentication. Retry after an error.
func (s WorkingSetStore) Load(ctx context.Context) (payload []byte, revision uint64, err error) {
	for range workingSetAttempts {
		stored, err := s.id().revisions(ctx, s.Bucket)
		if len(stored) == 0 {
			return nil, 0, err
		}
		secret, err := s.secret(ctx)
		if err != nil {
			return nil, 0, err
		}
		switch payload, err := stored[0].sidecar().get(ctx, s.Bucket, secret); {
		case errors.Is(err, objectstore.ErrNotFound): // replaced since the listing
		case err == nil || unusableSidecar(err):
			return payload, stored[0].revision, nil
		default:
			return nil, 0, err
		}
	}
	return nil, 0, s.errContended()
}

// Store puts a higher revision and deletes older ones, with three requests. A failed deletion is no
// error, and the next call repeats it. A revision is at least the Unix time in seconds, so it also
// grows after the bucket has lost the list.
func (s WorkingSetStore) Store(ctx context.Context, payload []byte) (revision uint64, err error) {
	if len(payload) > MaxWorkingSetBytes {
		return 0, invalidf("working set of %d bytes exceeds %d", len(payload), MaxWorkingSetBytes)
	}
	secret, err := s.secret(ctx)
	if err != nil {
		return 0, err
	}
	for range workingSetAttempts {
		older, err := s.id().revisions(ctx, s.Bucket)
		if err == nil && s.Snapshot == uuid.Nil {
			err = s.Term.check(ctx, steady(s.Bucket), s.Volume)
		}
		if err != nil {
			return 0, err
		}
		next := workingSetKey{s.id(), uint64(max(1, time.Now().Unix()))}
		if len(older) > 0 {
			next.revision = max(next.revision, older[0].revision+1)
		}
		if err := next.sidecar().put(ctx, s.Bucket, secret, payload); errors.Is(err, errTaken) {
			continue
		} else if err != nil {
			return 0, err
		}
		deleteWorkingSets(ctx, s.Bucket, older)
		return next.revision, nil
	}
	return 0, s.errContended()
}

func (s WorkingSetStore) errContended() error {
	return fmt.Errorf("%w: another node keeps replacing %s", objectstore.ErrUnknown, s.id().prefix())
}
