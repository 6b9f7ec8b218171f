package home

import (
	"bytes"
	"cmp"
	"compress/flate"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Meta is saved with the home map. Its JSON is a stored format.
type Meta struct {
	Epoch       uint64             `json:"epoch"`      // the highest epoch that was started
	Generation  uint64             `json:"generation"` // of the volume
	Position    volumelog.Position `json:"position"`   // the last object that the map holds
	LSN         uint64             `json:"lsn"`        // and its last LSN
	Time        time.Time          `json:"time"`       // when that LSN reached the object store
	Size        int64              `json:"size"`       // of the volume as of that LSN, in bytes
	Incarnation uuid.UUID          `json:"incarnation"`
	ObjectBytes int64              `json:"object_bytes"`
	Loading     bool               `json:"loading,omitempty"`   // the map is incomplete: a checkpoint is being loaded
	Lost        bool               `json:"lost,omitempty"`      // acknowledged writes were lost, and no flush has reported it yet
	Owner       uuid.UUID          `json:"owner,omitzero"`      // node that began the newest epoch of a replicated volume
	Journaled   uint64             `json:"journaled,omitempty"` // the journal had synced up to here
	Lineage     []EpochWriter      `json:"lineage,omitempty"`   // identifies the versions in the read cache
	Followed    bool               `json:"followed,omitempty"`  // the map is that of a standby site
	Settings    string             `json:"settings,omitempty"`  // summary of the settings record in the bucket

	Snapshots *volumelog.SnapshotTable `json:"snapshots,omitempty"` // as of LSN
	Overlay   Overlay                  `json:"overlay,omitzero"`
}

// overlayMark precedes the state of a shared map. A release that would take its pages for the whole map
// cannot read that, and rebuilds the map.
const overlayMark = "overlay"

// packedTable is a snapshot table as compressed JSON.
type packedTable struct {
	table *volumelog.SnapshotTable
	bytes []byte
}

func (p *packedTable) pack(t *volumelog.SnapshotTable) ([]byte, error) {
	if p.table != t {
		var b bytes.Buffer
		w, _ := flate.NewWriter(&b, flate.DefaultCompression) // the level is valid
		if err := cmp.Or(json.NewEncoder(w).Encode(t), w.Close()); err != nil {
			return nil, err
		}
		*p = packedTable{t, b.Bytes()}
	}
	return p.bytes, nil
}

// maxPackedTable leaves room in homemap.MaxLargeBlob for pins, positions and the rest of a Meta.
const maxPackedTable = 320 << 10

// Upper bounds of what one snapshot and one pin add to a packed table.
const packedSnapshot, packedPin = 512, 23

func needsPacking(t *volumelog.SnapshotTable) bool {
	return len(t.All()) > volumelog.MaxSnapshots || t.PinCount() > volumelog.MaxClones
}

// TableMeter checks the size of successive snapshot tables. Packing a large table is slow, so it does
// that only if the changes since the last time could exceed the limit. Calls must not overlap.
type TableMeter struct {
	bytes    int                            // of the table that was last packed
	measured map[uuid.UUID]measuredSnapshot // its snapshots
	packs    int                            // for tests
}

// measuredSnapshot holds the fields of a snapshot that can change, except for its pins.
type measuredSnapshot struct {
	position        volumelog.Position
	deleted, retain bool
}

// upperBound counts every pin, and every snapshot that was added, changed or removed, as new.
func (m *TableMeter) upperBound(t *volumelog.SnapshotTable) int {
	changes := len(t.All()) + len(m.measured)
	for _, s := range t.All() {
		if old, ok := m.measured[s.ID]; ok && old == (measuredSnapshot{s.Position, s.Deleted, s.Retain}) {
			changes -= 2
		}
	}
	return min(len(t.All())*packedSnapshot, m.bytes+changes*packedSnapshot) + t.PinCount()*packedPin
}

// CanSave reports whether a Meta has room for a table with these snapshots, names and pins.
func (m *TableMeter) CanSave(t *volumelog.SnapshotTable) bool {
	if !needsPacking(t) || m.upperBound(t) <= maxPackedTable {
		return true
	}
	b, err := new(packedTable).pack(t)
	if err != nil {
		return false
	}
	*m = TableMeter{len(b), make(map[uuid.UUID]measuredSnapshot, len(t.All())), m.packs + 1}
	for _, s := range t.All() {
		m.measured[s.ID] = measuredSnapshot{s.Position, s.Deleted, s.Retain}
	}
	return len(b) <= maxPackedTable
}

// encode returns m as JSON. A table of a size that needs format level 4 or 5 follows that, packed.
func (m Meta) encode(cache *packedTable) ([]byte, error) {
	b, err := m.encodeFields(cache)
	if m.Overlay.shared() {
		b = append([]byte(overlayMark), b...)
	}
	return b, err
}

func (m Meta) encodeFields(cache *packedTable) ([]byte, error) {
	if !needsPacking(m.Snapshots) {
		*cache = packedTable{}
		return json.Marshal(m)
	}
	table, err := cache.pack(m.Snapshots)
	if err != nil {
		return nil, err
	}
	m.Snapshots = nil
	b, err := json.Marshal(m)
	return append(b, table...), err
}

func (m *Meta) decode(b []byte) error {
	err := m.decodeFields(bytes.TrimPrefix(b, []byte(overlayMark)))
	if err == nil && m.Overlay.Base != nil {
		m.Overlay.manifest, err = volumelog.DecodeManifest(m.Overlay.Base)
	}
	return err
}

func (m *Meta) decodeFields(b []byte) error {
	d := json.NewDecoder(bytes.NewReader(b))
	if err := d.Decode(m); err != nil || d.InputOffset() == int64(len(b)) {
		return err
	}
	table := flate.NewReader(bytes.NewReader(b[d.InputOffset():]))
	return json.NewDecoder(io.LimitReader(table, volumelog.MaxHeader)).Decode(&m.Snapshots)
}

// Fits reports whether the map is complete and belongs to the given journal.
func (m *Meta) Fits(journal uuid.UUID) bool {
	return m.Epoch != 0 && !m.Loading && m.Incarnation == journal
}

// EpochWriter identifies the writer of an epoch. It is part of a stored format.
type EpochWriter struct {
	Epoch uint64 `json:"e"`
	Nonce uint64 `json:"n"`
	First uint64 `json:"f,omitempty"` // the lowest LSN that it is known to have uploaded
}

// ReadSaved returns the state of a volume's saved map, or zero if there is none.
func ReadSaved(opt *Options, id uuid.UUID, log *slog.Logger) (Meta, error) {
	m, saved, err := openMap(opt, id, log)
	if err != nil {
		return Meta{}, err
	}
	return saved, m.Close()
}

func openMap(opt *Options, id uuid.UUID, log *slog.Logger) (m *homemap.Map, saved Meta, err error) {
	m, err = homemap.Open(opt.Store, id, homemap.Options{Cache: opt.Pages})
	if errors.Is(err, homemap.ErrDamaged) {
		log.Error("the home map is damaged; it is rebuilt from the bucket", "err", err)
		if err := opt.Store.Drop(id); err != nil {
			return nil, Meta{}, fmt.Errorf("damaged home map of volume %s: %w", id, err)
		}
		m, err = homemap.Open(opt.Store, id, homemap.Options{Cache: opt.Pages})
	}
	if err != nil {
		return nil, Meta{}, fmt.Errorf("home map of volume %s: %w", id, err)
	}
	if c, ok := m.Position(); ok {
		if err := saved.decode(c.Blob); err != nil {
			log.Error("the home map's state cannot be read; it is rebuilt from the bucket", "err", err)
			saved = Meta{}
		}
	}
	return m, saved, nil
}

// LastTerm returns the newest term in a map's list of writers, for an owner of the given generation.
// Its epoch is 0 if the list is empty, as for a log without data.
func LastTerm(writers []EpochWriter, generation uint64) lineage.Term {
	t := lineage.Term{Generation: generation}
	if n := len(writers); n > 0 {
		t.Epoch, t.Writer = writers[n-1].Epoch, lineage.Writer(writers[n-1].Nonce)
	}
	return t
}
