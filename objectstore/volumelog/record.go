package volumelog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// A record is a small JSON document inside the checksummed envelope that all objects share.
const (
	magicSettings  = "ISERGSET"
	magicTombstone = "ISERGDEL"
	magicKeys      = "ISERGKEY"

	maxRecord = HeaderBlock
)

func recordLimit(magic string) int {
	if magic == magicKeys {
		return 1 << 20 // it lists ancestors
	}
	if magic == magicTombstone {
		return 8 << 20 // it lists clones, and in a mirror also those that the source has released
	}
	if magic == magicSite {
		return maxSiteRecord
	}
	if magic == magicDamage {
		return maxDamageRecord
	}
	return maxRecord
}

func encodeRecord(magic string, v any) ([]byte, error) {
	text, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	b := append(make([]byte, format.EnvelopeBytes), text...)
	if len(b) > recordLimit(magic) {
		return nil, invalidf("record of %d bytes exceeds %d", len(b), recordLimit(magic))
	}
	for len(b) < format.HeaderFixed {
		b = append(b, ' ')
	}
	// An older release would ignore the pins, and finish the purge.
	if t, _ := v.(tombstone); magic == magicKeys || len(t.Pins) > 0 {
		return format.SealEnvelope(b, magic, Format3), nil
	}
	return format.SealEnvelope(b, magic, Format2), nil
}

func decodeRecord(b []byte, magic string, v any) error {
	b, err := format.UnsealWhole(b, magic, recordLimit(magic))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b[format.EnvelopeBytes:], v); err != nil {
		return corruptf("record: %v", err)
	}
	return nil
}

func readRecord(ctx context.Context, b objectstore.Bucket, key, magic string, v any) error {
	return certain(func() error {
		body, err := b.Get(ctx, key, int64(recordLimit(magic)))
		if errors.Is(err, objectstore.ErrTooLarge) {
			return corruptf("%s is larger than %d bytes", key, recordLimit(magic))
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
