package health

import (
	"context"
	"maps"
	"slices"

	"github.com/isergate/isergate/gateway/api"
)

// faultPrefix has the faults that a new process or owner might not find again: api.Fault by FaultKey.
const faultPrefix = "fault/"

// FaultKey identifies a fault of a volume.
func FaultKey(f api.Fault) string {
	return f.Type + "/" + f.Volume + "/" + bucketSubject(f.Bucket)
}

// Faults returns the stored faults, sorted by key.
func (l *Ledger) Faults() (all []api.Fault) {
	records := l.shared.Records(faultPrefix)
	for _, key := range slices.Sorted(maps.Keys(records)) {
		if f := decode[api.Fault](records[key]); f != nil {
			all = append(all, *f)
		}
	}
	return all
}

// UpdateFaults stores the current faults that are new, and drops those that have ended. It writes
// nothing if there are none.
func (l *Ledger) UpdateFaults(ctx context.Context, current, ended []api.Fault) error {
	added := map[string]string{}
	for _, f := range current {
		if key := faultPrefix + FaultKey(f); l.shared.Record(key) == "" {
			f.Text = clip(f.Text, 300)
			added[key] = encode(f)
		}
	}
	if len(added)+len(ended) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	return l.shared.UpdateRecords(ctx, func(records map[string]string) {
		for _, f := range ended {
			delete(records, faultPrefix+FaultKey(f))
		}
		maps.Copy(records, added)
	})
}
