package volume

import (
	"cmp"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// StateDeleting is the state of a volume of which the node is letting go.
const StateDeleting = "deleting"

func (s *Set) media(entry *catalog.Volume) cache.Media {
	return cache.Media{BucketURL: entry.Bucket, DataDir: s.opt.DataDir, DataInMemory: s.opt.DataInMemory, JournalInMemory: s.opt.JournalInMemory}
}

// Describe is the API's view of a volume.
func (v *Volume) Describe(state *catalog.State) api.Volume {
	entry, s := state.VolumeByID(v.ID), v.Status()
	if entry == nil { // it was deleted a moment ago
		entry = v.Entry()
	}
	out := api.Volume{
		Name: entry.Name, UUID: entry.ID.String(), SizeBytes: v.size.Load(), BlockSize: entry.BlockSize,
		Policy:       settings.APIPolicy(entry.Policy),
		WriteThrough: entry.WriteThrough, Contract: entry.Policy.Effective(entry.WriteThrough).SentenceOn(v.set.media(entry)),
		ContractMet: s.ContractMet, State: string(s.State), Reason: s.Reason, Epoch: s.Epoch, Generation: s.Generation,
		Watermarks: api.Watermarks{
			Acked: APIWatermark(s.Watermarks.Acked), Local: APIWatermark(s.Watermarks.Local),
			Quorum: APIWatermark(s.Watermarks.Quorum), Object: APIWatermark(s.Watermarks.Object),
		},
		DirtyBytes: s.DirtyBytes, DirtyBudgetBytes: s.DirtyBudgetBytes, ObjectBytes: s.ObjectBytes, LastObjectError: s.LastObjectError,
		Bucket: entry.Bucket, Created: entry.Created, Mappings: []api.Mapping{}, Reservations: describeReservations(v.Unit.Reservations()),
	}
	if since, reason := v.set.opt.Buckets.Outage(entry.Bucket); since != nil { // newer than what destage gave up on
		out.LastObjectError, out.BucketDownSince = reason, since
		out.Reason = v.set.opt.Buckets.Simplify(entry.Bucket, out.Reason)
	}
	out.BucketFullSince = v.set.opt.Buckets.FullSince(entry.Bucket)
	if !s.OldestDirty.IsZero() {
		out.OldestDirty = &s.OldestDirty
	}
	out.Forecast, out.BucketDamage = APIForecast(s.Forecast), s.BucketDamage
	out.DestageFailing = utc(s.DestageFailingSince)
	out.RecoveryPoint = api.RecoveryPoint{Seconds: cmp.Or(entry.Policy.RecoveryPoint, s.RecoveryPoint).Seconds(), Misses: s.RecoveryPointMisses}
	out.RecoveryPoint.MissedSince = utc(s.RecoveryPointMissedSince)
	if engine := v.Engine(); engine != nil {
		out.Relocations, out.DestageStalled = engine.Relocations(), engine.DestageStalled()
	}
	out.WritersSlowed, out.WritersSlowedSince = !s.WritersSlowedSince.IsZero(), utc(s.WritersSlowedSince)
	if s.State == cache.StateFenced || isSetBack(s.Reason) {
		out.Reason += ": " + takeBack(state, entry, s.Reason)
	}
	if entry.Importing() && s.State == cache.StateAvailable {
		out.State, out.Reason = StateImporting, importReason(entry, s.ObjectBytes)
	}
	if entry.Deleting != nil {
		out.State = StateDeleting
		v.mu.Lock()
		if v.deleteErr != nil {
			out.Reason = v.deleteErr.Error()
		}
		v.mu.Unlock()
	}
	out.Limits, out.ThrottledSeconds = settings.APILimits(entry.Limits), v.Unit.Throttled().Seconds()
	out.NAA, out.Labels = NAA(entry), maps.Clone(state.Labels[v.ID])
	out.Cache, out.Protected = v.describeCache(entry), entry.Protected
	if wanted := entry.WantedPolicy(); wanted != entry.Policy {
		out.WantedPolicy = new(settings.APIPolicy(wanted))
	}
	out.Load = v.load()
	out.Encoding, out.Storage = v.describeEncoding(entry), v.Storage()
	out.Trash = APITrash(state, entry)
	v.describeSnapshots(state, &out)
	v.describeImport(entry, &out)
	v.Copy.Describe(&out)
	out.LostWrites = v.set.opt.Ledger.LostWrites(v.ID)
	out.Recovery = v.set.opt.Ledger.Recovery(state, entry)
	if mirrors := v.set.opt.Mirrors; mirrors != nil && v.Copy.Assigned() {
		out.Mirrors = mirrors(v.ID, entry.Bucket)
	}
	v.set.opt.Assess(&out)
	out.Diagnosis = v.diagnose(&out, s.Config.Policy.Effective(entry.WriteThrough))
	for _, m := range state.MappedAt(v.ID) {
		out.Mappings = append(out.Mappings, rules.DescribeMapping(state, m.Target, m.LUN))
	}
	return out
}

// NAA returns the SCSI identifier of a volume in hexadecimal.
func NAA(entry *catalog.Volume) string { return fmt.Sprintf("%x", identity(entry).NAA()) }

func identity(entry *catalog.Volume) scsi.Identity {
	return scsi.Identity{UUID: cmp.Or(entry.Identity, entry.ID)}
}

// takeBack says how a volume that is fenced here is taken back.
func takeBack(s *catalog.State, entry *catalog.Volume, reason string) string {
	if strings.Contains(reason, volumelog.ErrPurged.Error()) {
		return "this bucket cannot restore it: unmap and delete it here, and restore it from a mirror or a copy if there is one"
	}
	var b strings.Builder
	if s.Standby.Role == catalog.Publishing && !isSetBack(reason) {
		b.WriteString(`if the standby site was promoted, run "isergate standby follow" here; otherwise `)
	}
	b.WriteString("unmap and delete it here first")
	separator := " ("
	if entry.Protected {
		fmt.Fprintf(&b, "%sisergate volume set %s --protect=false", separator, entry.Name)
		separator = "; "
	}
	for _, m := range s.MappedAt(entry.ID) {
		fmt.Fprintf(&b, "%sisergate lun unmap %s %d", separator, m.Target, m.LUN)
		separator = "; "
	}
	deletion := entry.Name
	if isSetBack(reason) {
		deletion += " --lost"
	}
	fmt.Fprintf(&b, "%sisergate volume delete %s), which discards this node's dirty data, then: isergate volume restore --from %s --volume %s",
		separator, deletion, buckets.Quote(entry.Bucket), entry.ID)
	return b.String()
}

// APIWatermark is a watermark as the API shows it.
func APIWatermark(w cache.Watermark) api.Watermark {
	return api.Watermark{LSN: uint64(w.LSN), Time: utc(w.Time)}
}

// utc returns nil for the zero time.
func utc(at time.Time) *time.Time {
	if at.IsZero() {
		return nil
	}
	return new(at.UTC())
}

// APIForecast is a forecast as the API tells it.
func APIForecast(f cache.Forecast) api.Forecast {
	rate := func(r float64) *float64 {
		if r == cache.Unknown {
			return nil
		}
		return &r
	}
	in := func(d time.Duration) *float64 {
		if d == cache.Unknown {
			return nil
		}
		s := d.Seconds()
		return &s
	}
	return api.Forecast{
		RPOSeconds: f.RPO.Seconds(), WriteBytesPerSecond: rate(f.WriteRate), DestageBytesPerSecond: rate(f.DestageRate),
		FullInSeconds: in(f.FullIn), DrainedInSeconds: in(f.DrainedIn),
	}
}

// APIDamaged lists damaged objects for the API.
func APIDamaged(objects []cache.DamagedObject) []api.DamagedObject {
	out := make([]api.DamagedObject, len(objects))
	for i, o := range objects {
		out[i] = api.DamagedObject(o)
	}
	return out
}

// isSetBack reports whether a volume's status or event stems from cache.ErrSetBack.
func isSetBack(reason string) bool { return strings.Contains(reason, cache.ErrSetBack.Error()) }
