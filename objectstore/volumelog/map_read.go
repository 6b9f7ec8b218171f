package volumelog

import (
	"context"
	"crypto/sha256"
	"errors"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// ListCheckpoints returns the positions of the volume's checkpoints, oldest first.
func ListCheckpoints(ctx context.Context, b objectstore.Bucket, id uuid.UUID) ([]Position, error) {
	return listCheckpoints(ctx, steady(b), id, Position{})
}

// ListSnapshotManifests returns the positions of the snapshot manifests in the bucket, including
// those of deleted snapshots that are not collected yet.
func ListSnapshotManifests(ctx context.Context, b objectstore.Bucket, id uuid.UUID) ([]Position, error) {
	return listPositions(ctx, steady(b), snapshotPrefix(id), "", "")
}

// ReadUsage returns the objects that m refers to, with the bytes of payload that it uses of each,
// before compression. In format 2 it has to read all entries.
func ReadUsage(ctx context.Context, b objectstore.Bucket, m *Manifest) (live map[Position]uint64, err error) {
	live = map[Position]uint64{}
	if m.Format < Format3 {
		err = ReadCheckpoint(ctx, b, m, func(e Entry) error {
			addUsage(live, &e)
			return nil
		})
	} else {
		err = readParts(ctx, b, m.Usage, magicUsage, func(p *PartRef, body []byte) error { return decodeUsage(m, p, body, live) })
	}
	if err != nil {
		return nil, err
	}
	return live, nil
}

// readParts calls visit with each part, in order and without its envelope. It fetches up to
// partWindow parts ahead.
func readParts(ctx context.Context, b objectstore.Bucket, parts []PartRef, magic string, visit func(*PartRef, []byte) error) error {
	type result struct {
		body []byte
		err  error
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var ahead []chan result
	for i := range parts {
		for len(ahead) < min(partWindow, len(parts)-i) {
			p, done := &parts[i+len(ahead)], make(chan result, 1)
			ahead = append(ahead, done)
			running.Go(func() {
				body, err := readPart(ctx, b, p.Key(), magic)
				if err == nil && sha256.Sum256(body) != p.Sum {
					err = corruptf("%s is not the part that the manifest refers to", p.Key())
				}
				done <- result{body, err}
			})
		}
		r := <-ahead[0]
		if ahead = ahead[1:]; r.err != nil {
			return r.err
		}
		if err := visit(&parts[i], r.body[envelopeBytes:]); err != nil {
			return err
		}
	}
	return nil
}

// readPart reads a part of either format and checks its envelope.
func readPart(ctx context.Context, b objectstore.Bucket, key, magic string) (body []byte, err error) {
	err = certain(func() (err error) {
		if body, err = b.Get(ctx, key, MaxPart); errors.Is(err, objectstore.ErrTooLarge) {
			return corruptf("%s is larger than %d bytes", key, MaxPart)
		} else if err == nil {
			_, err = unsealWhole(body, magic, MaxPart)
		}
		return err
	})
	if err != nil {
		return nil, about("read", key, err)
	}
	return body, nil
}
