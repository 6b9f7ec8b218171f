package diskimage

import (
	"bytes"
	"encoding/binary"
	"io"
	"math/bits"

	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/zstd"
)

// The format is specified in QEMU's docs/interop/qcow2. The limits are QEMU's.
const (
	qcow2Magic     = "QFI\xfb"
	minClusterBits = 9
	maxClusterBits = 21
	maxL1Entries   = 4 << 20
	maxBackingName = 1023

	// Incompatible features.
	featureDirty       = 1 << 0 // only the reference counts are stale
	featureCorrupt     = 1 << 1
	featureDataFile    = 1 << 2
	featureCompression = 1 << 3
	featureSubclusters = 1 << 4
	knownFeatures      = featureDirty | featureCompression | featureSubclusters

	compressionZstd        = 1
	extensionBackingFormat = 0xe2792aca

	// Table entries.
	entryZero       = 1 << 0
	entryOffset     = 0x00ff_ffff_ffff_fe00
	entryCompressed = 1 << 62
	subclusters     = 32
)

// qcow2Header is the start of the file, in big-endian byte order.
type qcow2Header struct {
	_, Version               uint32
	BackingOffset            int64
	BackingSize, ClusterBits uint32
	DiskSize                 int64
	Encryption, L1Entries    uint32
	L1Offset                 int64
	RefcountOffset           int64
	RefcountClusters         uint32
	_                        [12]byte // internal snapshots
	// From version 3 on:
	Incompatible  uint64
	_             [16]byte
	RefcountOrder uint32
	Length        uint32
	Compression   uint8
}

// qcow2Geometry holds the sizes of a cluster and an L2 entry.
type qcow2Geometry struct{ cluster, entrySize int64 }

// qcow2 is a layer. It is read in order, so it keeps a part of the L1 table, one L2 table and one
// decompressed cluster.
type qcow2 struct {
	qcow2Header
	qcow2Geometry
	in    *input
	stamp *stamp // of an export

	l1      []byte // a part of the table
	l1Start int64

	l2       []byte
	l2Offset int64

	plain      []byte
	plainEntry uint64
	decoder    io.Reader
}

func (h *qcow2Header) check() error {
	const versionTwoLength, compressionOffset = 72, 104
	if h.Version == 2 {
		h.Incompatible, h.Length = 0, versionTwoLength
	}
	if h.Length <= compressionOffset {
		h.Compression = 0
	}
	switch {
	case h.Version != 2 && h.Version != 3:
		return invalidf("it is not qcow2 version 2 or 3: %s", convert)
	case h.ClusterBits < minClusterBits, h.ClusterBits > maxClusterBits, h.L1Entries > maxL1Entries,
		h.DiskSize < 0, h.BackingSize > maxBackingName, h.Incompatible&featureCorrupt != 0:
		return errCorrupt
	case h.DiskSize == 0:
		return errEmpty
	case h.Encryption != 0:
		return invalidf(`it is encrypted: decrypt it with "qemu-img convert -O qcow2"`)
	case h.Incompatible&featureDataFile != 0:
		return invalidf(`it has an external data file: if you trust it, merge the two with "qemu-img convert -O qcow2"`)
	case h.Incompatible&^knownFeatures != 0, h.Compression > compressionZstd:
		return invalidf("it uses an unknown qcow2 feature: %s", convert)
	}
	return nil
}

func openQcow2(in *input) (*qcow2, link, error) {
	q := &qcow2{in: in, qcow2Geometry: qcow2Geometry{entrySize: 8}}
	head, err := in.bytes(0, sector)
	if err != nil {
		return nil, link{}, err
	}
	_, _ = binary.Decode(head, be, &q.qcow2Header) // a sector is long enough
	if err := q.check(); err != nil {
		return nil, link{}, err
	}
	if q.cluster = 1 << q.ClusterBits; q.Incompatible&featureSubclusters != 0 {
		q.entrySize = 16
	}
	tables := (q.DiskSize-1)/q.tableSpan() + 1
	if tables > int64(q.L1Entries) || q.L1Offset <= 0 || q.L1Offset%q.cluster != 0 {
		return nil, link{}, errCorrupt
	}
	if q.L1Offset > in.size-tables*8 {
		return nil, link{}, in.truncated()
	}
	backing, err := q.backing()
	return q, backing, err
}

// backing reads the backing file's name, and the header extensions before it.
func (q *qcow2) backing() (link, error) {
	end, nameSize := q.BackingOffset, int64(q.BackingSize)
	if end == 0 {
		end, nameSize = min(q.cluster, q.in.size), 0
	}
	if end < int64(q.Length) || end > q.cluster {
		return link{}, errCorrupt
	}
	head, err := q.in.bytes(0, end+nameSize)
	if err != nil {
		return link{}, err
	}
	l := link{name: string(head[end:])}
	for rest := head[q.Length:end]; len(rest) >= 8 && be.Uint32(rest) != 0; {
		length := int64(be.Uint32(rest[4:]))
		if length > int64(len(rest)-8) {
			return link{}, errCorrupt
		}
		switch data := rest[8:][:length]; be.Uint32(rest) {
		case extensionBackingFormat:
			l.format = string(data)
		case extensionStamp:
			q.stamp = parseStamp(data)
		}
		rest = rest[min(8+(length+7)&^7, int64(len(rest))):]
	}
	if q.stamp != nil && q.stamp.Backing == l.name {
		l.snapshot = q.stamp.BackingUUID
	}
	return l, nil
}

func (q *qcow2) Size() int64 { return q.DiskSize }

// tableSpan is how much of the disk one L2 table maps.
func (g qcow2Geometry) tableSpan() int64 { return g.cluster / g.entrySize * g.cluster }

// tableAt returns the offset of the L2 table for an offset of the disk, or 0 if there is none.
func (q *qcow2) tableAt(off int64) (_ int64, err error) {
	const partBytes = 4096
	at := off / q.tableSpan() * 8
	if start := at &^ (partBytes - 1); q.l1 == nil || start != q.l1Start {
		q.l1Start = start
		if q.l1, err = q.in.bytes(q.L1Offset+start, min(partBytes, q.in.size-q.L1Offset-start)); err != nil {
			q.l1 = nil
			return 0, err
		}
	}
	return int64(be.Uint64(q.l1[at-q.l1Start:]) & entryOffset), nil
}

// qcow2Run is a range of the disk with one state.
type qcow2Run struct {
	state      state
	length     int64
	offset     int64  // in the file, if it is stored uncompressed
	compressed uint64 // otherwise its L2 entry
}

func (q *qcow2) locate(off int64) (qcow2Run, error) {
	span := q.tableSpan()
	table, err := q.tableAt(off)
	if table == 0 {
		return qcow2Run{state: absent, length: span - off%span}, err
	}
	if table != q.l2Offset {
		if table%q.cluster != 0 {
			return qcow2Run{}, errCorrupt
		}
		l2, err := q.in.bytes(table, q.cluster)
		if err != nil {
			return qcow2Run{}, err
		}
		q.l2, q.l2Offset = l2, table
	}
	slot, within := q.l2[off%span>>q.ClusterBits*q.entrySize:], off&(q.cluster-1)
	entry := be.Uint64(slot)
	start := int64(entry & entryOffset)
	r := qcow2Run{state: stored, length: q.cluster - within, offset: start + within}
	switch {
	case entry&entryCompressed != 0:
		r.compressed = entry
	case start&(q.cluster-1) != 0:
		return r, errCorrupt
	case q.Incompatible&featureSubclusters != 0:
		zeroed, allocated := be.Uint32(slot[8:]), be.Uint32(slot[12:])
		if zeroed&allocated != 0 || start == 0 && allocated != 0 {
			return r, errCorrupt
		}
		size := q.cluster / subclusters
		first, alike := within/size, allocated
		if zeroed>>first&1 != 0 {
			r.state, alike = zero, zeroed
		} else if allocated>>first&1 == 0 {
			r.state, alike = absent, ^(zeroed | allocated)
		}
		r.length = (first+int64(bits.TrailingZeros32(^(alike>>first))))*size - within
	case entry&entryZero != 0:
		r.state = zero
	case start == 0:
		r.state = absent
	}
	return r, nil
}

func (q *qcow2) status(off int64) (state, int64, error) {
	r, err := q.locate(off)
	if err != nil || r.state != stored || r.compressed != 0 {
		return r.state, r.length, err
	}
	return q.in.statusOf(r.offset, r.length)
}

func (q *qcow2) read(p []byte, off int64) error {
	r, err := q.locate(off)
	switch {
	case err != nil:
		return err
	case r.compressed == 0:
		return q.in.read(p, r.offset)
	case r.compressed != q.plainEntry:
		if err := q.decompress(r.compressed); err != nil {
			return err
		}
	}
	copy(p, q.plain[off%q.cluster:])
	return nil
}

// decompress fills q.plain. The entry holds a byte offset, and above it a count of further sectors.
func (q *qcow2) decompress(entry uint64) error {
	offsetBits := 62 - (q.ClusterBits - 8)
	start, sectors := int64(entry&(1<<offsetBits-1)), int64(entry&(entryCompressed-1)>>offsetBits)+1
	// The file may end within the last sector.
	packed, err := q.in.bytes(start, max(1, min(sectors*sector-start%sector, q.in.size-start)))
	if err != nil {
		return err
	}
	switch d := q.decoder.(type) {
	case *zstd.Decoder:
		err = d.Reset(bytes.NewReader(packed))
	case flate.Resetter:
		err = d.Reset(bytes.NewReader(packed), nil)
	default:
		if q.plain = make([]byte, q.cluster); q.Compression == compressionZstd {
			q.decoder, err = zstd.NewReader(bytes.NewReader(packed), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(4<<maxClusterBits))
		} else {
			q.decoder = flate.NewReader(bytes.NewReader(packed))
		}
	}
	if q.plainEntry = 0; err == nil {
		_, err = io.ReadFull(q.decoder, q.plain)
	}
	if err != nil {
		return invalidf("it is truncated or corrupt: the compressed cluster at byte %d: %v", start, err)
	}
	q.plainEntry = entry
	return nil
}
