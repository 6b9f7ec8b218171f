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
	err := c.markOldRecords(ctx, s, first, func(key string) (uint64, bool) {
		p, ok := parsePosition(strings.TrimPrefix(key, settingsPrefix(id)))
		return p.Epoch, ok
	})
	if err != nil || !c.w.keys.Loaded() {
		return err
	}
	return c.markOldRecords(ctx, s, first, func(key string) (uint64, bool) {
		revision, ok := format.ParseHex(strings.TrimPrefix(key, keyRecordPrefix(id)))
		return revision >> keyEpochShift, ok
	})
}

// markOldRecords handles one kind of record: the keys that epochOf accepts. It marks none unless the
// newest reads back.
func (c *Collector) markOldRecords(ctx context.Context, s *Survey, firstEpoch uint64, epochOf func(key string) (uint64, bool)) error {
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
	if ok, err := c.readsBack(ctx, newest); !ok {
		return err
	}
	for _, o := range old {
		o.Dead = true
	}
	return nil
}

// readsBack reports whether a record of one of the kinds in newestRecords is intact, so that it can
// replace older ones. If the collector has the volume's keys, a key record must unwrap to them.
func (c *Collector) readsBack(ctx context.Context, key string) (bool, error) {
	var err error
	switch id := c.w.id; {
	case strings.HasPrefix(key, settingsPrefix(id)):
		err = readRecord(ctx, c.b, key, magicSettings, new(SettingsRecord))
	case strings.HasPrefix(key, diskPrefix(id)):
		err = readRecord(ctx, c.b, key, magicDisk, new(Disk))
	case strings.HasPrefix(key, damagePrefix(id)):
		err = readRecord(ctx, c.b, key, magicDamage, new(damageRecord))
	default:
		var record keyRecord
		err = readRecord(ctx, c.b, key, magicKeys, &record)
		if err == nil && (key != keyRecordKey(record.Volume, record.Revision) || c.w.keys.Loaded() && !c.w.keys.wrappedIn(&record)) {
			return false, nil
		}
	}
	if unreadable(err) || errors.Is(err, ErrVersion) || errors.Is(err, objectstore.ErrArchived) {
		return false, nil
	}
	return err == nil, err
}
