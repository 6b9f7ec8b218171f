package format

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/isergate/isergate/objectstore/internal/request"
)

// The object formats. This package reads and writes both.
const (
	Format2 = 2
	Format3 = 3
)

// Encoding says how a Writer stores new objects.
type Encoding struct {
	Format   int
	Compress bool // detect zeros and compress frames; ignored in format 2
}

// Features are the properties of a format 3 header or manifest that a reader must understand. An
// unknown bit is ErrUnsupported.
type Features uint64

// The required features.
const (
	FeatureCompressed Features = 1 << 0 // frames vary in length, and the header lists the lengths
	FeatureEncrypted  Features = 1 << 1 // frames are encrypted, and metadata is authenticated
	FeatureRelocation Features = 1 << 2 // the extents move existing data
	FeatureRangeFence Features = 1 << 3 // a fence closes several epochs; a record says how many
	FeatureLayers     Features = 1 << 4 // a manifest lists layers instead of parts
	FeatureSums       Features = 1 << 5 // a manifest's digest is a sum, and it may have summed layers
)

// Offsets of the fields that format 3 adds to both headers and manifests.
const (
	FeaturesAt    = 416
	MACAt         = 424
	keyIDAt       = 456
	RecordBytesAt = 460
	ExtendedFixed = 512
)

// decodeFeatures returns the features and the key id of a format 3 header or manifest.
func decodeFeatures(b []byte, known Features) (Features, uint32, error) {
	if len(b) < ExtendedFixed {
		return 0, 0, request.Corruptf("format 3 metadata of %d bytes", len(b))
	}
	f, keyID := Features(le.Uint64(b[FeaturesAt:])), le.Uint32(b[keyIDAt:])
	if f&^known != 0 {
		return 0, 0, fmt.Errorf("%w: required features %#x; upgrade isergate", ErrUnsupported, uint64(f&^known))
	}
	if (f&FeatureEncrypted != 0) != (keyID != 0) || keyID == 0 && !isZero(b[MACAt:keyIDAt]) {
		return 0, 0, request.Corruptf("features %#x with key id %08x", uint64(f), keyID)
	}
	return f, keyID, nil
}

// RecordType says what an extension record holds.
type RecordType uint32

// The types of extension records.
const (
	recordSnapshots RecordType = 1 // a SnapshotTable in JSON

	// RecordOptional is set in the types that a reader may ignore. Any other unknown type is
	// ErrUnsupported.
	RecordOptional RecordType = 1 << 31
)

// Record extends a format 3 header or manifest. It is authenticated but never encrypted.
type Record struct {
	Type RecordType
	Data []byte
}

const recordPrefix = 8 // type and length

func RecordsBytes(records []Record) (n int) {
	for _, r := range records {
		n += recordPrefix + len(r.Data)
	}
	return n
}

func validateRecords(records []Record) error {
	for _, r := range records {
		if r.Type&RecordOptional == 0 {
			return Invalidf("record of type %d", r.Type)
		}
	}
	return nil
}

// WithTable returns the records to encode: the optional ones, after the table if there is one.
func WithTable(records []Record, t *SnapshotTable) []Record {
	if t == nil {
		return records
	}
	data, _ := json.Marshal(t) // fails only for times beyond the year 9999
	return append([]Record{{recordSnapshots, data}}, records...)
}

func appendRecords(b []byte, records []Record) []byte {
	for _, r := range records {
		b = le.AppendUint32(b, uint32(r.Type))
		b = le.AppendUint32(b, uint32(len(r.Data)))
		b = append(b, r.Data...)
	}
	return b
}

func decodeRecords(b []byte) (records []Record, table *SnapshotTable, err error) {
	for len(b) > 0 {
		if len(b) < recordPrefix || int64(le.Uint32(b[4:])) > int64(len(b)-recordPrefix) {
			return nil, nil, request.Corruptf("extension record %d is truncated", len(records))
		}
		t, end := RecordType(le.Uint32(b)), recordPrefix+int(le.Uint32(b[4:]))
		switch {
		case t&RecordOptional != 0:
			records = append(records, Record{t, slices.Clone(b[recordPrefix:end])})
		case t != recordSnapshots:
			return nil, nil, fmt.Errorf("%w: required record of type %d; upgrade isergate", ErrUnsupported, t)
		case table != nil || records != nil:
			return nil, nil, request.Corruptf("the snapshot table is not the first record")
		default:
			if err := json.Unmarshal(b[recordPrefix:end], &table); err != nil {
				return nil, nil, request.Corruptf("snapshot table: %v", err)
			}
		}
		b = b[end:]
	}
	return records, table, nil
}
