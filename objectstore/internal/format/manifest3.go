package format

import (
	"cmp"
	"crypto/sha256"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/internal/request"
)

// The fields and sections that format 3 adds to a manifest. volumelog/doc.go draws them.
const (
	liveBytesAt  = 464
	usagePartsAt = 472
	layersAt     = 476
	snapshotAt   = 480
	digestAt     = 496

	partRefBytes = 92
)

// PartRef refers to a format 3 part.
type PartRef struct {
	// Volume, Position, Attempt and Index make up the part's key.
	Volume uuid.UUID
	Position
	Attempt uuid.UUID
	Index   uint32

	Bytes      uint32
	Entries    uint32
	Start, End uint64            // the range of the volume that its entries span; 0 in a usage part
	Sum        [sha256.Size]byte // of the whole object
}

// Key returns the key of the part.
func (p PartRef) Key() string { return PartKey(p.Volume, p.Position, p.Attempt, int(p.Index)) }

func SnapshotPrefix(id uuid.UUID) string { return VolumePrefix(id) + "snapshot/" }

// SnapshotKey returns the key of the manifest of the snapshot at p.
func SnapshotKey(id uuid.UUID, p Position) string { return SnapshotPrefix(id) + p.Path() }

// Key returns the key of the manifest.
func (m *Manifest) Key() string {
	if m.Snapshot != uuid.Nil {
		return SnapshotKey(m.Volume, m.Position)
	}
	return CheckpointKey(m.Volume, m.Position)
}

// PartKeys returns the keys of all parts that the manifest refers to.
func (m *Manifest) PartKeys() (keys []string) {
	for n := range m.Parts {
		keys = append(keys, PartKey(m.Volume, m.Position, m.Attempt, n))
	}
	for _, p := range m.refs() {
		keys = append(keys, p.Key())
	}
	for _, l := range m.Layers {
		keys = append(keys, l.Keys()...)
	}
	return keys
}

// Bytes returns the size of all parts that the manifest refers to, with one copy of each layer.
func (m *Manifest) Bytes() (n int64) {
	for _, l := range m.Layers {
		n += int64(l.Bytes)
	}
	for _, p := range m.Parts {
		n += int64(p.Bytes)
	}
	for _, p := range m.refs() {
		n += int64(p.Bytes)
	}
	return n
}

func (m *Manifest) refs() []PartRef { return slices.Concat(m.Ranges, m.Usage) }

func (m *Manifest) validateExtended() error {
	extended := len(m.Ranges)+len(m.Usage)+len(m.Records) > 0 || m.Snapshots != nil || m.Snapshot != uuid.Nil || m.KeyID != 0
	if m.Format > Format3 || m.Format == Format3 && len(m.Parts) > 0 || m.Format < Format3 && extended {
		return Invalidf("manifest of format %d has fields of another format", m.Format)
	}
	if (len(m.Usage) == 0) != (m.LiveBytes == 0) && !m.Layered {
		return Invalidf("%d usage parts for %d live bytes", len(m.Usage), m.LiveBytes)
	}
	for _, p := range m.refs() {
		if p.Entries == 0 || p.Entries > p.Bytes || p.Bytes > MaxPart {
			return Invalidf("%s has %d entries in %d bytes", p.Key(), p.Entries, p.Bytes)
		}
		if p.Volume != m.Volume {
			return Invalidf("%s belongs to another volume", p.Key())
		}
	}
	var end uint64
	for _, p := range m.Ranges {
		if p.Start < end || p.End <= p.Start || p.End > m.SizeBytes {
			return Invalidf("%s covers %d to %d, after %d", p.Key(), p.Start, p.End, end)
		}
		end = p.End
	}
	if err := m.Snapshots.validate(m.Position, m.LSN); err != nil {
		return err
	}
	return cmp.Or(m.validateLayers(), validateRecords(m.Records))
}

// appendExtended completes a format 3 manifest, given the fixed part that it shares with format 2.
func (m *Manifest) appendExtended(b []byte) []byte {
	b = append(b, make([]byte, ExtendedFixed-HeaderFixed)...)
	le.PutUint32(b[8:], Format3)
	le.PutUint32(b[20:], uint32(len(m.Ranges)))
	var features Features
	if m.Layered {
		features = FeatureLayers
	}
	if m.Summed {
		features |= FeatureSums
	}
	if m.KeyID != 0 {
		features |= FeatureEncrypted
		copy(b[MACAt:], m.sums.Signature.mac[:])
		le.PutUint32(b[keyIDAt:], m.KeyID)
	}
	le.PutUint32(b[RecordBytesAt:], uint32(RecordsBytes(WithTable(m.Records, m.Snapshots))))
	le.PutUint64(b[FeaturesAt:], uint64(features))
	le.PutUint32(b[layersAt:], uint32(len(m.Layers)))
	le.PutUint64(b[digestAt:], uint64(m.sums.Digest))
	le.PutUint64(b[liveBytesAt:], m.LiveBytes)
	le.PutUint32(b[usagePartsAt:], uint32(len(m.Usage)))
	copy(b[snapshotAt:], m.Snapshot[:])
	for _, p := range m.refs() {
		b = le.AppendUint64(le.AppendUint64(b, p.Epoch), p.Seq)
		b = le.AppendUint32(append(b, p.Attempt[:]...), p.Index)
		b = le.AppendUint32(le.AppendUint32(b, p.Bytes), p.Entries)
		b = le.AppendUint64(le.AppendUint64(b, p.Start), p.End)
		b = append(b, p.Sum[:]...)
	}
	for _, l := range m.Layers {
		b = l.appendTo(b)
	}
	b = appendRecords(b, WithTable(m.Records, m.Snapshots))
	le.PutUint32(b[12:], uint32(len(b)))
	return b
}

func (m *Manifest) decodeExtended(b []byte) (err error) {
	var features Features
	if features, m.KeyID, err = decodeFeatures(b, FeatureEncrypted|FeatureLayers|FeatureSums); err != nil {
		return err
	}
	m.Layered, m.Summed, m.sums.Digest = features&FeatureLayers != 0, features&FeatureSums != 0, MapDigest(le.Uint64(b[digestAt:]))
	if m.KeyID != 0 {
		m.sums.Signature = signatureOf(b)
	}
	m.Format, m.LiveBytes, m.Snapshot = Format3, le.Uint64(b[liveBytesAt:]), uuid.UUID(b[snapshotAt:])
	count := func(at int) int64 { return int64(le.Uint32(b[at:])) }
	ranges, usage, layers := count(20), count(usagePartsAt), count(layersAt)
	size := ExtendedFixed + (ranges+usage)*partRefBytes + layers*layerRefBytes + count(RecordBytesAt)
	if size != int64(len(b)) || !isZero(b[digestAt+8:ExtendedFixed]) {
		return request.Corruptf("manifest: reserved bytes, or sections of %d bytes in %d", size, len(b))
	}
	m.Ranges, b = m.decodePartRefs(b[ExtendedFixed:], ranges)
	m.Usage, b = m.decodePartRefs(b, usage)
	for range layers {
		m.Layers, b = append(m.Layers, decodeLayerRef(b)), b[layerRefBytes:]
	}
	m.Records, m.Snapshots, err = decodeRecords(b)
	return err
}

func (m *Manifest) decodePartRefs(b []byte, n int64) (refs []PartRef, rest []byte) {
	for range n {
		refs = append(refs, PartRef{
			Volume: m.Volume, Position: Position{le.Uint64(b), le.Uint64(b[8:])},
			Attempt: uuid.UUID(b[16:]), Index: le.Uint32(b[32:]), Bytes: le.Uint32(b[36:]), Entries: le.Uint32(b[40:]),
			Start: le.Uint64(b[44:]), End: le.Uint64(b[52:]), Sum: [sha256.Size]byte(b[60:]),
		})
		b = b[partRefBytes:]
	}
	return refs, b
}

// EncodeSigned encodes m, authenticated unless key is nil, and checks that it reads back.
func EncodeSigned(m *Manifest, key *DataKey) ([]byte, error) {
	if m.KeyID = 0; key != nil {
		m.KeyID = key.ID
	}
	b, err := EncodeManifest(m)
	if err != nil {
		return nil, err
	}
	if key != nil {
		m.sums.Signature = key.sign(b)
		Seal(b)
	}
	if _, err := DecodeManifest(b); err != nil {
		return nil, Invalidf("manifest does not read back: %v", err)
	}
	return b, nil
}
