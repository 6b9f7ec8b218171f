package volumelog

import (
	"cmp"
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

// readParts calls visit with each part, in order and without its envelope.
func readParts(ctx context.Context, b objectstore.Bucket, parts []PartRef, magic string, visit func(*PartRef, []byte) error) error {
	return readAhead(ctx, len(parts), func(ctx context.Context, i int) ([]byte, error) {
		return readSummed(ctx, b, parts[i].Key(), magic, MaxPart, parts[i].Sum)
	}, func(i int, body []byte) error { return visit(&parts[i], body[envelopeBytes:]) })
}

// readAhead calls visit with n objects in order. It fetches up to partWindow of them ahead.
func readAhead[T any](ctx context.Context, n int, fetch func(context.Context, int) (T, error), visit func(int, T) error) error {
	type result struct {
		body T
		err  error
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var ahead []chan result
	for i := range n {
		for len(ahead) < min(partWindow, n-i) {
			next, done := i+len(ahead), make(chan result, 1)
			ahead = append(ahead, done)
			running.Go(func() {
				body, err := fetch(ctx, next)
				done <- result{body, err}
			})
		}
		r := <-ahead[0]
		if ahead = ahead[1:]; r.err != nil {
			return r.err
		}
		if err := visit(i, r.body); err != nil {
			return err
		}
	}
	return nil
}

// readSummed is readPart for a part whose hash is known.
func readSummed(ctx context.Context, b objectstore.Bucket, key, magic string, limit int, sum [sha256.Size]byte) ([]byte, error) {
	body, err := readPart(ctx, b, key, magic, limit)
	if err == nil && sha256.Sum256(body) != sum {
		return nil, corruptf("%s is not the part that the manifest refers to", key)
	}
	return body, err
}

// readPart reads a part of any format and checks its envelope.
func readPart(ctx context.Context, b objectstore.Bucket, key, magic string, limit int) (body []byte, err error) {
	err = certain(func() (err error) {
		if body, err = b.Get(ctx, key, int64(limit)); errors.Is(err, objectstore.ErrTooLarge) {
			return corruptf("%s is larger than %d bytes", key, limit)
		} else if err == nil {
			_, err = unsealWhole(body, magic, limit)
		}
		return err
	})
	if err != nil {
		return nil, about("read", key, err)
	}
	return body, nil
}

// readInParallel is ReadCheckpoint that decodes in a goroutine of its own, which takes about as long as
// to load the entries into a map.
func readInParallel(ctx context.Context, b objectstore.Bucket, m *Manifest, yield func(Entry) error) (err error) {
	const chunks, chunkEntries = 4, 2048
	if m.Entries <= rangeEntries {
		return ReadCheckpoint(ctx, b, m, yield)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	full, free := make(chan []Entry, chunks), make(chan []Entry, chunks)
	for range chunks {
		free <- make([]Entry, 0, chunkEntries)
	}
	var readErr error
	go func() {
		defer close(full)
		chunk := <-free
		readErr = ReadCheckpoint(ctx, b, m, func(e Entry) error {
			if chunk = append(chunk, e); len(chunk) < chunkEntries {
				return nil
			}
			full <- chunk
			chunk = <-free
			return ctx.Err()
		})
		full <- chunk
	}()
	for chunk := range full {
		for i := 0; i < len(chunk) && err == nil; i++ {
			if err = yield(chunk[i]); err != nil {
				cancel()
			}
		}
		free <- chunk[:0]
	}
	return cmp.Or(err, readErr)
}
