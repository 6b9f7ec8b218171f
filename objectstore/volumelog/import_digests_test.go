package volumelog

import (
	"bytes"
	"errors"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

func TestDigestsAreSecretAndBoundToTheirName(t *testing.T) {
	ctx, payload := t.Context(), bytes.Repeat([]byte("digest"), 10)
	for _, encrypted := range []bool{false, true} {
		id, name, other := uuid.New(), uuid.New(), uuid.New()
		s := DigestStore{Bucket: objectstore.NewMem(), Volume: id, Keys: NewKeys(id, NewKeyRing(MasterKey{1}), encrypted)}
		if err := errors.Join(s.Keys.Prepare(ctx, s.Bucket, Position{}), s.Put(ctx, name, payload)); err != nil {
			t.Fatal(err)
		}
		stored, err := s.Bucket.Get(ctx, digestPrefix(id)+name.String(), maxDigestBytes)
		if err != nil || bytes.Contains(stored, payload[:12]) == encrypted {
			t.Fatalf("encrypted %v: the bucket has %q (%v)", encrypted, stored, err)
		}
		if got, err := s.Get(ctx, name); err != nil || !bytes.Equal(got, payload) {
			t.Fatalf("encrypted %v: read %q (%v)", encrypted, got, err)
		}
		if err := s.Bucket.PutIfAbsent(ctx, digestPrefix(id)+other.String(), stored); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Get(ctx, other); !errors.Is(err, ErrNoDigests) {
			t.Fatalf("encrypted %v: an object under another name: %v", encrypted, err)
		}
	}
}
