package health

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

const recoveryPrefix = "recovery/" // volume UUID: recoveryRecord

// recoveryRecord has a volume's checks by the key of their source.
type recoveryRecord map[string]api.RecoveryCheck

// recoverySource is a bucket that should have a volume. Its key changes when the volume is moved or
// restored, or the mirror is added again, so that no result outlives what it was about.
type recoverySource struct{ key, mirror string }

func recoverySources(state *catalog.State, v *catalog.Volume) []recoverySource {
	key := func(url string, added time.Time) string {
		return fmt.Sprintf("%08x", crc32.ChecksumIEEE(fmt.Appendln(nil, url, v.Created.UnixMilli(), added.UnixMilli())))
	}
	all := []recoverySource{{key: key(v.Bucket, v.Created)}}
	for _, m := range state.Mirrors {
		if m.Source == v.Bucket && !m.Switched {
			all = append(all, recoverySource{key(m.URL, m.Created), m.Name})
		}
	}
	return all
}

func decodeRecovery(text string) recoveryRecord {
	return *cmp.Or(decode[recoveryRecord](text), new(recoveryRecord))
}

// Recovery returns the last check of a volume's bucket, and then that of each mirror.
func (l *Ledger) Recovery(state *catalog.State, v *catalog.Volume) (checks []api.RecoveryCheck) {
	record := decodeRecovery(l.shared.Record(recoveryPrefix + v.ID.String()))
	for _, source := range recoverySources(state, v) {
		c := record[source.key]
		c.Mirror, c.Result = source.mirror, cmp.Or(c.Result, api.RecoveryUnchecked)
		checks = append(checks, c)
	}
	return checks
}

// RecordRecovery stores new checks, which are in the order of Recovery for the same state. It drops
// the records of volumes that are no longer listed.
func (l *Ledger) RecordRecovery(ctx context.Context, state *catalog.State, v *catalog.Volume, checks []api.RecoveryCheck, listed func(uuid.UUID) bool) error {
	stale := l.shared.Records(recoveryPrefix)
	maps.DeleteFunc(stale, func(key, _ string) bool {
		id, err := uuid.Parse(strings.TrimPrefix(key, recoveryPrefix))
		return err == nil && listed(id)
	})
	return l.update(ctx, func(records map[string]string) {
		for key := range stale {
			delete(records, key)
		}
		key := recoveryPrefix + v.ID.String()
		before, after := decodeRecovery(records[key]), recoveryRecord{}
		for i, source := range recoverySources(state, v) {
			c, old := checks[i], before[source.key]
			if c.Result != api.RecoveryProved {
				c.Proved = old.Proved
			}
			if c.Result == api.RecoveryInconclusive && old.Result == api.RecoveryFailed {
				c.Result, c.Detail = old.Result, old.Detail
			}
			after[source.key] = c
		}
		records[key] = encode(after)
	})
}

// recovery finds the failed checks of a volume.
func (e *evaluation) recovery(v *api.Volume) {
	for _, c := range v.Recovery {
		if c.Result == api.RecoveryFailed && v.Trash == nil {
			e.add(api.ProblemRecoveryFailed, c.Mirror, v.Name, c.Detail, advice{
				"A recovery check could not restore %s from " + c.Source() + ".",
				"Keep the nodes running and their disks intact. Put back the missing key or objects, and check again.", "recovery check NAME",
			})
		}
	}
}
