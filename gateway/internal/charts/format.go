// Package charts keeps 30 days of load, latency and space in the data directory.
//
// Each minute, a node appends a frame with a record for each volume that was active, and one for
// their sum. Each half hour, it sums those frames into a second series that is kept longer. Only one
// process ever extends a file, so every copy is a prefix of the original, and nodes copy each other's
// files by length. Nothing is synced: a power loss may take the last frames.
//
//	file:   NODE_STEP_DAY_RUN, a sequence of frames
//	frame:  "ICH1", the step's start in Unix seconds (8 bytes), the number of records (4), CRC32;
//	        then the records in the order of their keys
//	record: key (8 bytes), Values as float32, CRC32
package charts

import (
	"encoding/binary"
	"hash/crc32"
	"io"
	"maps"
	"math"
	"slices"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"
)

// The fields of Values, in their stored order. Times are in nanoseconds.
const (
	ReadCount = iota
	ReadBytes
	ReadTime
	WriteCount
	WriteBytes
	WriteTime
	HitBytes
	MissBytes
	JournalWait
	ReplicationWait
	BucketWait
	BackpressureWait
	LimitWait
	ModelMisses // four fields, of the site only: see readcache.ModelMisses
	_
	_
	_
	PeakLatency // the fields before it are sums
	DirtyBytes  // the peak
	storedBytes // the latest, plus 1; 0 means no news
	fields
)

// Values describes one step of a volume or of the site.
type Values [fields]float32

func (v *Values) merge(later *Values) {
	for i := range PeakLatency {
		v[i] += later[i]
	}
	v[PeakLatency], v[DirtyBytes] = max(v[PeakLatency], later[PeakLatency]), max(v[DirtyBytes], later[DirtyBytes])
	if later[storedBytes] > 0 {
		v[storedBytes] = later[storedBytes]
	}
}

// Site stands for all volumes together.
var Site = uuid.Nil

func keyOf(volume uuid.UUID) uint64 { return xxh3.Hash(volume[:]) }

type records map[uint64]Values

func (r records) merge(key uint64, later *Values) {
	v := r[key]
	v.merge(later)
	r[key] = v
}

const (
	magic       = "ICH1"
	headerBytes = 20
	recordBytes = 8 + 4*fields + 4
)

var le = binary.LittleEndian

func appendSum(b []byte, from int) []byte { return le.AppendUint32(b, crc32.ChecksumIEEE(b[from:])) }

func intact(b []byte) bool { return crc32.ChecksumIEEE(b[:len(b)-4]) == le.Uint32(b[len(b)-4:]) }

func (r records) encode(at int64) []byte {
	b := appendSum(le.AppendUint32(le.AppendUint64([]byte(magic), uint64(at)), uint32(len(r))), 0)
	for _, key := range slices.Sorted(maps.Keys(r)) {
		from := len(b)
		b = le.AppendUint64(b, key)
		for _, x := range r[key] {
			b = le.AppendUint32(b, math.Float32bits(x))
		}
		b = appendSum(b, from)
	}
	return b
}

func decodeRecord(b []byte) (key uint64, v Values, ok bool) {
	ok = intact(b)
	for i := range v {
		v[i] = math.Float32frombits(le.Uint32(b[8+4*i:]))
		ok = ok && v[i] >= 0 && v[i] < 1e30
	}
	return le.Uint64(b), v, ok
}

// frame locates a frame in its file.
type frame struct{ at, offset, count int64 }

func (f frame) recordAt(i int64) int64 { return f.offset + headerBytes + i*recordBytes }
func (f frame) end() int64             { return f.recordAt(f.count) }

// scan lists the frames between two offsets, up to the first that is torn.
func scan(r io.ReaderAt, offset, end int64) (frames []frame) {
	for b := make([]byte, headerBytes); ; {
		if _, err := r.ReadAt(b, offset); err != nil || string(b[:4]) != magic || !intact(b) {
			return frames
		}
		f := frame{int64(le.Uint64(b[4:])), offset, int64(le.Uint32(b[12:]))}
		if offset = f.end(); offset > end {
			return frames
		}
		frames = append(frames, f)
	}
}

// find searches a frame. A damaged record leaves a gap in the chart.
func (f frame) find(r io.ReaderAt, key uint64) (Values, bool) {
	b := make([]byte, recordBytes)
	for low, high := int64(0), f.count; low < high; {
		middle := (low + high) / 2
		if _, err := r.ReadAt(b, f.recordAt(middle)); err != nil {
			break
		}
		switch found := le.Uint64(b); {
		case found < key:
			low = middle + 1
		case found > key:
			high = middle
		default:
			_, v, ok := decodeRecord(b)
			return v, ok
		}
	}
	return Values{}, false
}
