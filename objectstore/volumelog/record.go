package volumelog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/isergate/isergate/objectstore"
)

// A record is a small JSON document inside the checksummed envelope that all objects share.
const (
	magicSettings  = "ISERGSET"
	magicTombstone = "ISERGDEL"

	envelopeBytes = 20
	maxRecord     = HeaderBlock
)

func encodeRecord(magic string, v any) ([]byte, error) {
	text, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	b := append(make([]byte, envelopeBytes), text...)
	if len(b) > maxRecord {
		return nil, invalidf("record of %d bytes exceeds %d", len(b), maxRecord)
	}
	for len(b) < headerFixed {
		b = append(b, ' ')
	}
	copy(b, magic)
	le.PutUint32(b[8:], version)
	le.PutUint32(b[12:], uint32(len(b)))
	seal(b)
	return b, nil
}

func decodeRecord(b []byte, magic string, v any) error {
	b, err := unsealWhole(b, magic, maxRecord)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b[envelopeBytes:], v); err != nil {
		return corruptf("record: %v", err)
	}
	return nil
}

func readRecord(ctx context.Context, b objectstore.Bucket, key, magic string, v any) error {
	return certain(func() error {
		body, err := b.Get(ctx, key, maxRecord)
		if errors.Is(err, objectstore.ErrTooLarge) {
			return corruptf("%s is larger than %d bytes", key, maxRecord)
		}
		if err != nil {
			return about("read", key, err)
		}
		if err := decodeRecord(body, magic, v); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
		return nil
	})
}
