package format

import (
	"context"
	"crypto/sha256"
	"errors"
	"path"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// ReadLayerObject returns an object of the layer from the first copy that is intact.
func ReadLayerObject(ctx context.Context, l *Layer, b objectstore.Bucket, object uint32, magic string, sum [sha256.Size]byte) (body []byte, err error) {
	for replica := range LayerCopies {
		if body, err = l.readCopy(ctx, b, object, replica, magic, sum); !request.Unreadable(err) {
			break
		}
	}
	return body, err
}

func (l *Layer) readCopy(ctx context.Context, b objectstore.Bucket, object uint32, replica int, magic string, sum [sha256.Size]byte) ([]byte, error) {
	limit := MaxPart
	if object == 0 {
		limit = HeadLimit(l)
	}
	return ReadSummed(ctx, b, LayerKey(l, object, replica), magic, limit, sum)
}

// ObjectReader returns an object of one layer, given its magic and its hash.
type ObjectReader func(ctx context.Context, object uint32, magic string, sum [sha256.Size]byte) ([]byte, error)

// ReadLayerParts reads the parts that are not inline, and calls visit with their index, in parallel.
func ReadLayerParts(ctx context.Context, parts []LayerPart, read ObjectReader, visit func(i int, body []byte) error) error {
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(request.PartWindow)
	for i, p := range parts {
		if p.Index > 0 {
			reads.Go(func() error {
				body, err := read(ctx, p.Index, p.Magic(), p.Sum)
				if err != nil {
					return err
				}
				return visit(i, body)
			})
		}
	}
	return reads.Wait()
}

// readAll calls read once for each object of the layer.
func (l *Layer) readAll(ctx context.Context, read ObjectReader) error {
	head, err := read(ctx, 0, MagicLayer, l.Sum)
	if err != nil {
		return err
	}
	parts, err := DecodeLayerParts(*l, head[EnvelopeBytes:])
	if err != nil {
		return err
	}
	return ReadLayerParts(ctx, parts, read, func(int, []byte) error { return nil })
}

// VerifyLayer reads both copies of all objects of the layer.
func VerifyLayer(ctx context.Context, l *Layer, b objectstore.Bucket) error {
	return l.readAll(ctx, func(ctx context.Context, object uint32, magic string, sum [sha256.Size]byte) (body []byte, err error) {
		for replica := 0; replica < LayerCopies && err == nil; replica++ {
			body, err = l.readCopy(ctx, b, object, replica, magic, sum)
		}
		return body, err
	})
}

// Repair reads both copies of all objects of the layer, and replaces an unreadable copy with the other.
// It returns how many it replaced. Anybody may call it: a key never holds other content.
func (l *Layer) Repair(ctx context.Context, b objectstore.Bucket) (int, error) {
	var repaired atomic.Int64
	err := l.readAll(ctx, LayerRepairer(l, request.Steady(b), &repaired))
	return int(repaired.Load()), err
}

// LayerRepairer reads both copies of an object, and counts those that it replaces.
func LayerRepairer(l *Layer, b objectstore.Bucket, repaired *atomic.Int64) ObjectReader {
	return func(ctx context.Context, object uint32, magic string, sum [sha256.Size]byte) (intact []byte, _ error) {
		var damage [LayerCopies]error
		for replica := range LayerCopies {
			switch body, err := l.readCopy(ctx, b, object, replica, magic, sum); {
			case err == nil:
				intact = body
			case request.Unreadable(err):
				damage[replica] = err
			default:
				return nil, err
			}
		}
		if intact == nil {
			return nil, damage[LayerCopies-1]
		}
		for replica, cause := range damage {
			if cause == nil {
				continue
			}
			key, err := LayerKey(l, object, replica), error(nil)
			if errors.Is(cause, objectstore.ErrCorrupt) {
				err = b.Delete(ctx, key)
			}
			if err == nil {
				err = request.PutOnce(ctx, b, key, intact)
			}
			if err != nil {
				return nil, request.About("repair", key, err)
			}
			repaired.Add(1)
		}
		return intact, nil
	}
}

// ReadSummed is ReadPart for a part whose hash is known.
func ReadSummed(ctx context.Context, b objectstore.Bucket, key, magic string, limit int, sum [sha256.Size]byte) ([]byte, error) {
	body, err := ReadPart(ctx, b, key, magic, limit)
	if err == nil && sha256.Sum256(body) != sum {
		return nil, request.Corruptf("%s is not the part that the manifest refers to", key)
	}
	return body, err
}

// ReadPart reads a part of any format and checks its envelope.
func ReadPart(ctx context.Context, b objectstore.Bucket, key, magic string, limit int) (body []byte, err error) {
	err = request.Certain(func() (err error) {
		if body, err = b.Get(ctx, key, int64(limit)); errors.Is(err, objectstore.ErrTooLarge) {
			return request.Corruptf("%s is larger than %d bytes", key, limit)
		} else if err == nil {
			_, err = UnsealWhole(body, magic, limit)
		}
		return err
	})
	if err != nil {
		return nil, request.About("read", key, err)
	}
	return body, nil
}

// CheckListed returns objectstore.ErrNotFound if an object of the layer has lost both copies.
func CheckListed(ctx context.Context, l *Layer, b objectstore.Bucket) error {
	listed := map[string]bool{}
	err := request.EachPage(ctx, b, path.Dir(LayerKey(l, 0, 0))+"/", "", func(page []objectstore.Info) error {
		for _, o := range page {
			listed[o.Key] = true
		}
		return nil
	})
	for object := uint32(1); object < l.Objects && err == nil; object++ {
		if key := LayerKey(l, object, 0); !listed[key] && !listed[LayerKey(l, object, 1)] { // the listing may be out of date
			if _, err = b.Head(ctx, key); request.Unreadable(err) {
				_, err = b.Head(ctx, LayerKey(l, object, 1))
			}
			if err != nil {
				return request.About("head", key, err)
			}
		}
	}
	return err
}
