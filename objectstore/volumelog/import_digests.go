package volumelog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// UnfinishedImportSchedule marks the snapshots that exist only while a pass of an import changes the
// volume. A state of the log that has one is not a whole disk.
const UnfinishedImportSchedule = "volume:import-unfinished"

// MarksUnfinishedImport reports whether s has UnfinishedImportSchedule.
func MarksUnfinishedImport(s Snapshot) bool {
	return !s.Deleted && s.Schedule == UnfinishedImportSchedule
}

// A digest object is a sidecar at import/NAME, at format level 6. Its name is the volume (16) and NAME (16).
const (
	magicDigests   = "ISERGDIG"
	maxDigestBytes = 16 << 20
)

func digestPrefix(id uuid.UUID) string { return volumePrefix(id) + "import/" }

// ErrNoDigests means that a digest object is missing or corrupt.
var ErrNoDigests = errors.New("the import's digests are missing or corrupt")

// DigestStore holds the immutable objects in which an import keeps the digests of a volume's blocks.
// No restore needs them, and a purge deletes them.
type DigestStore struct {
	Bucket objectstore.Bucket
	Volume uuid.UUID
	Keys   *Keys
}

func (s DigestStore) sidecar(name uuid.UUID) sidecar {
	return sidecar{
		magic: magicDigests, purpose: "import digests", limit: maxDigestBytes,
		key: digestPrefix(s.Volume) + name.String(), name: slices.Concat(s.Volume[:], name[:]),
	}
}

// Put stores an object under a name that was never used.
func (s DigestStore) Put(ctx context.Context, name uuid.UUID, payload []byte) error {
	secret, err := s.Keys.forWriting(ctx, s.Bucket, s.Volume)
	if err != nil {
		return err
	}
	return s.sidecar(name).put(ctx, s.Bucket, secret, payload)
}

// Get returns the payload of an object, or ErrNoDigests.
func (s DigestStore) Get(ctx context.Context, name uuid.UUID) ([]byte, error) {
	secret, err := s.Keys.forWriting(ctx, s.Bucket, s.Volume)
	if err != nil {
		return nil, err
	}
	payload, err := s.sidecar(name).get(ctx, s.Bucket, secret)
	if unusableSidecar(err) {
		return nil, fmt.Errorf("%w: %v", ErrNoDigests, err)
	}
	return payload, err
}

// DeleteExcept deletes all objects but the named ones.
func (s DigestStore) DeleteExcept(ctx context.Context, keep map[uuid.UUID]bool) error {
	b, prefix := steady(s.Bucket), digestPrefix(s.Volume)
	return eachPage(ctx, b, prefix, "", func(page []objectstore.Info) error {
		var dead []string
		for _, o := range page {
			if name, _ := uuid.Parse(strings.TrimPrefix(o.Key, prefix)); !keep[name] {
				dead = append(dead, o.Key)
			}
		}
		return deleteKeys(ctx, b, dead)
	})
}
