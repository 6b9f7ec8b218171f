package journal

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/google/uuid"
)

// DESIGN.md draws the layout of spill files and of their manifest.

const (
	manifestName    = "spill"
	spillPrefix     = "spill-"
	manifestMagic   = "ISTGSPL1"
	manifestVersion = 1
	manifestFixed   = 16
	manifestMost    = 64 << 20

	spillEntryBytes = recordBytes + 16
)

// manifest lists the spill files and says which of their records count.
type manifest struct {
	Incarnation uuid.UUID            `json:"incarnation"`
	Through     uint64               `json:"through"` // segments up to this generation are released
	From        map[uuid.UUID]uint64 `json:"from"`    // a volume's records count from this generation on
	Files       []spillInfo          `json:"files"`   // in journal order
}

// spillInfo describes one spill file.
type spillInfo struct {
	Number     uint64 `json:"number"`
	Blocks     uint32 `json:"blocks"` // of payload; the index follows
	IndexBytes uint32 `json:"index_bytes"`
	IndexCRC   uint32 `json:"index_crc"`
}

func (i spillInfo) size() int64 { return int64(i.Blocks)*BlockSize + int64(i.IndexBytes) }

func (j *Journal) manifestPath() string { return filepath.Join(j.opts.Dir, manifestName) }

func (j *Journal) spillPath(number uint64) string {
	return filepath.Join(j.opts.Dir, fmt.Sprintf("%s%06d", spillPrefix, number))
}

// spillNumber parses the name of a spill file.
func spillNumber(name string) (uint64, bool) {
	digits, ok := strings.CutPrefix(name, spillPrefix)
	n, err := strconv.ParseUint(digits, 10, 63)
	return n, ok && err == nil
}

func (m *manifest) encode() ([]byte, error) {
	body, err := json.Marshal(m)
	b := le.AppendUint32([]byte(manifestMagic), manifestVersion)
	return append(le.AppendUint32(b, crc32.Checksum(body, castagnoli)), body...), err
}

// decodeManifest fails with ErrCorrupt or ErrVersion.
func decodeManifest(b []byte) (m manifest, err error) {
	if len(b) < manifestFixed || string(b[:8]) != manifestMagic ||
		le.Uint32(b[12:]) != crc32.Checksum(b[manifestFixed:], castagnoli) {
		return m, ErrCorrupt
	}
	if v := le.Uint32(b[8:]); v != manifestVersion {
		return m, fmt.Errorf("%w: spill version %d, this program supports %d", ErrVersion, v, manifestVersion)
	}
	if json.Unmarshal(b[manifestFixed:], &m) != nil {
		return m, ErrCorrupt
	}
	return m, nil
}

// appendSpillEntry adds a record and the checksums of its payload to an index.
func appendSpillEntry(index []byte, r *Record, loc Location, sums []uint32) []byte {
	var b [recordBytes]byte
	putRecord(b[:], r, loc.Block)
	index = le.AppendUint64(le.AppendUint64(append(index, b[:]...), loc.Segment), uint64(r.Time))
	for _, sum := range sums {
		index = le.AppendUint32(index, sum)
	}
	return index
}

// decodeSpillIndex returns the records of a spill file and the checksums of its payload blocks. It
// fails with ErrCorrupt.
func decodeSpillIndex(index []byte) (recs []spilled, sums []uint32, err error) {
	for len(index) > 0 {
		if len(index) < spillEntryBytes {
			return nil, nil, ErrCorrupt
		}
		r := spilled{at: uint32(len(sums))}
		r.Record, r.loc.Block = getRecord(index)
		r.loc.Segment, r.Time = le.Uint64(index[recordBytes:]), int64(le.Uint64(index[recordBytes+8:]))
		index = index[spillEntryBytes:]
		blocks := int(r.payloadBlocks())
		if r.validate() != nil || len(index)/sumBytes < blocks ||
			len(recs) > 0 && r.loc.compare(recs[len(recs)-1].loc) < 0 {
			return nil, nil, ErrCorrupt
		}
		for range blocks {
			sums, index = append(sums, le.Uint32(index)), index[sumBytes:]
		}
		recs = append(recs, r)
	}
	if len(recs) == 0 {
		return nil, nil, ErrCorrupt
	}
	return recs, sums, nil
}
