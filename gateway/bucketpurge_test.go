package gateway

import (
	"context"
	"errors"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// overwriting is a store that ignores the condition of a put.
type overwriting struct{ objectstore.Bucket }

func (b overwriting) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	return errors.Join(b.Delete(ctx, key), b.Bucket.PutIfAbsent(ctx, key, body))
}

func TestBucketPurgeNeedsConditionalWrites(t *testing.T) {
	b, id := objectstore.NewMem(), uuid.New()
	if err := b.PutIfAbsent(t.Context(), "volumes/"+id.String()+"/keys/1", []byte("x")); err != nil {
		t.Fatal(err)
	}
	if err := checkConditionalPut(t.Context(), b, id); err != nil {
		t.Error(err)
	}
	if err := checkConditionalPut(t.Context(), overwriting{b}, id); !errors.Is(err, objectstore.ErrNoConditionalPut) {
		t.Errorf("a store without conditional writes: %v", err)
	}
}
