package volumelog

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// Each term stores the volume's settings and its wrapped key again. Without collection, these records
// would lengthen every listing of the volume.

// keptRecords is how many of the newest records of each kind always stay. Only the last one counts. The
// others serve a copy of the bucket that has listed them, and a volume whose last one is lost.
const keptRecords = 4

// findOldRecords marks the settings and wrapped keys of past terms as dead. Readers of an epoch's log
// use its settings, so only the records of epochs before the roots are candidates.
func (c *Collector) findOldRecords(ctx context.Context, s *Survey, r *roots) error {
	if s.Retained == nil {
		return nil
	}
	id, first := c.w.id, r.firstEpoch()
	err := c.markOldRecords(s, first, func(key string) (uint64, bool) {
		p, ok := parsePosition(strings.TrimPrefix(key, settingsPrefix(id)))
		return p.Epoch, ok
	}, func(newest string) error {
		return readRecord(ctx, c.b, newest, magicSettings, new(SettingsRecord))
	})
	if err != nil || !c.w.keys.Loaded() {
		return err
	}
	return c.markOldRecords(s, first, func(key string) (uint64, bool) {
		revision, ok := format.ParseHex(strings.TrimPrefix(key, keyRecordPrefix(id)))
		return revision >> keyEpochShift, ok
	}, func(newest string) error {
		var record keyRecord
		if err := readRecord(ctx, c.b, newest, magicKeys, &record); err != nil {
			return err
		}
		if newest != keyRecordKey(id, record.Revision) || !c.w.keys.wrappedIn(&record) {
			return corruptf("%s does not hold the volume's key", newest)
		}
		return nil
	})
}

// markOldRecords handles one kind of record: the keys that epochOf accepts. It marks none unless
// readBack succeeds for the newest.
func (c *Collector) markOldRecords(s *Survey, firstEpoch uint64, epochOf func(key string) (uint64, bool), readBack func(newest string) error) error {
	var records []*StoredObject
	for i := range s.Objects {
		if o := &s.Objects[i]; o.Role == RoleOther {
			if _, ok := epochOf(o.Key); ok {
				records = append(records, o)
			}
		}
	}
	if len(records) <= keptRecords {
		return nil
	}
	newest := records[len(records)-1].Key
	old := slices.DeleteFunc(records[:len(records)-keptRecords], func(o *StoredObject) bool {
		epoch, _ := epochOf(o.Key)
		return epoch >= firstEpoch || !c.wants(*o)
	})
	if len(old) == 0 {
		return nil
	}
	if err := readBack(newest); unreadable(err) || errors.Is(err, ErrVersion) || errors.Is(err, objectstore.ErrArchived) {
		return nil
	} else if err != nil {
		return err
	}
	for _, o := range old {
		o.Dead = true
	}
	return nil
}
