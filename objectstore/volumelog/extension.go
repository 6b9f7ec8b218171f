package volumelog

import (
	"fmt"
	"slices"

	"github.com/google/uuid"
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
)

// Offsets of the fields that format 3 adds to both headers and manifests.
const (
	featuresAt    = 416
	macAt         = 424
	keyIDAt       = 456
	recordBytesAt = 460
	extendedFixed = 512
)

// decodeFeatures returns the features and the key id of a format 3 header or manifest.
func decodeFeatures(b []byte, known Features) (Features, uint32, error) {
	if len(b) < extendedFixed {
		return 0, 0, corruptf("format 3 metadata of %d bytes", len(b))
	}
	f, keyID := Features(le.Uint64(b[featuresAt:])), le.Uint32(b[keyIDAt:])
	if f&^known != 0 {
		return 0, 0, fmt.Errorf("%w: required features %#x; upgrade isergate", ErrUnsupported, uint64(f&^known))
	}
	if (f&FeatureEncrypted != 0) != (keyID != 0) || keyID == 0 && !isZero(b[macAt:keyIDAt]) {
		return 0, 0, corruptf("features %#x with key id %08x", uint64(f), keyID)
	}
	return f, keyID, nil
}

// RecordType says what an extension record holds.
type RecordType uint32

// The types of extension records.
const (
	RecordSnapshot       RecordType = 1
	RecordSnapshotDelete RecordType = 2
	RecordPin            RecordType = 3
	RecordUnpin          RecordType = 4
	RecordRollback       RecordType = 5
	RecordOrigin         RecordType = 6
	RecordState          RecordType = 7

	// RecordOptional is set in the types that a reader may ignore. Any other unknown type is
	// ErrUnsupported.
	RecordOptional RecordType = 1 << 31
)

func (t RecordType) supported() bool {
	return t >= RecordSnapshot && t <= RecordState || t&RecordOptional != 0
}

// Record extends a format 3 header or manifest. It is authenticated but never encrypted.
type Record struct {
	Type RecordType
	Data []byte
}

const recordPrefix = 8 // type and length

func recordsBytes(records []Record) (n int) {
	for _, r := range records {
		n += recordPrefix + len(r.Data)
	}
	return n
}

func validateRecords(records []Record) error {
	for _, r := range records {
		if !r.Type.supported() {
			return invalidf("record of type %d", r.Type)
		}
	}
	return nil
}

func appendRecords(b []byte, records []Record) []byte {
	for _, r := range records {
		b = le.AppendUint32(b, uint32(r.Type))
		b = le.AppendUint32(b, uint32(len(r.Data)))
		b = append(b, r.Data...)
	}
	return b
}

func decodeRecords(b []byte) (records []Record, err error) {
	for len(b) > 0 {
		if len(b) < recordPrefix || int64(le.Uint32(b[4:])) > int64(len(b)-recordPrefix) {
			return nil, corruptf("extension record %d is truncated", len(records))
		}
		t, end := RecordType(le.Uint32(b)), recordPrefix+int(le.Uint32(b[4:]))
		if !t.supported() {
			return nil, fmt.Errorf("%w: required record of type %d; upgrade isergate", ErrUnsupported, t)
		}
		records = append(records, Record{t, slices.Clone(b[recordPrefix:end])})
		b = b[end:]
	}
	return records, nil
}

// Ancestor is a volume whose objects a clone refers to.
type Ancestor struct {
	Volume    uuid.UUID `json:"volume"`
	LastEpoch uint64    `json:"last_epoch"` // it holds the epochs after its predecessor's, up to this one
}

// Ancestors lists the ancestors of a clone, oldest first.
type Ancestors []Ancestor

// Resolve returns the volume that holds the objects of an epoch of the volume self.
func (a Ancestors) Resolve(self uuid.UUID, epoch uint64) uuid.UUID {
	for i := range a {
		if epoch <= a[i].LastEpoch {
			return a[i].Volume
		}
	}
	return self
}

func (a Ancestors) contains(id uuid.UUID) bool {
	return slices.ContainsFunc(a, func(x Ancestor) bool { return x.Volume == id })
}

// validate checks the ancestors of a volume that has the given epoch itself.
func (a Ancestors) validate(epoch uint64) error {
	for _, x := range slices.Backward(a) {
		if x.Volume == uuid.Nil || x.LastEpoch >= epoch {
			return invalidf("ancestor %v ends at epoch %d, not before %d", x.Volume, x.LastEpoch, epoch)
		}
		epoch = x.LastEpoch
	}
	return nil
}
