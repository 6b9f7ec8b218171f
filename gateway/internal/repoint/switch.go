package repoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// drainTimeout is how long a mirror may take to finish its queue before a step takes over.
	drainTimeout = 10 * time.Second
	// epochTimeout bounds the waits for an epoch to end, and for the next one to open.
	epochTimeout = 30 * time.Second
)

// reasonGap marks a step's refusal because of what the mirror lacks. Its text describes the gap.
const reasonGap = api.ReasonBucketDamaged

// reasonDiverged marks a step's refusal because the volume has another history in the mirror.
const reasonDiverged api.Reason = "mirror_diverged"

// ErrLeftBehind means that a switch is complete except for volumes that have diverged in the mirror.
var ErrLeftBehind = errors.New("the other volumes were switched")

var errSourceLost = errors.New("it is unreachable or empty")

// Switch repoints the volumes of a bucket, which may be lost, to its mirror. Once all are switched that
// can be, it calls switched, which must make the mirror the bucket of new volumes.
func (s *Service) Switch(ctx context.Context, from, to string, allowLoss bool, switched func() error) (api.Repointed, error) {
	r := api.RepointStep{RepointBucket: api.RepointBucket{From: from, To: to}, Mirror: true, AllowLoss: allowLoss}
	r.SourceLost = !(&unlisted{Service: s, request: r.RepointBucket}).open(ctx)
	out, err := s.repoint(ctx, r)
	if err == nil || errors.Is(err, ErrLeftBehind) {
		err = cmp.Or(switched(), err)
	}
	if err != nil {
		return out, err
	}
	if len(s.volumesIn(from)) > 0 { // they were created meanwhile
		late, err := s.repoint(ctx, r)
		if add(&out, late); err != nil {
			return out, err
		}
	}
	if r.SourceLost {
		out.Warnings = append(out.Warnings, s.abandonImports(ctx, r.RepointBucket)...)
	}
	out.Warnings = append(out.Warnings, s.describeLeftovers(ctx, r.RepointBucket)...)
	return out, nil
}

// holdMirror lets the mirror at the new URL finish its queue, and then keeps it off the volume.
func (m *move) holdMirror(ctx context.Context) {
	if m.Hold == nil {
		return
	}
	m.release()
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	m.release = m.Hold(ctx, m.request.To, m.id)
}

// acceptGap handles a mirror that has failed its check. It returns nil if the loss is accepted.
func (m *move) acceptGap(ctx context.Context, u volumelog.Uploaded, cause error) error {
	if m.engine == nil || u.Epoch == 0 {
		return cause
	}
	if err := (&volumelog.Pair{From: m.from, To: m.to}).CheckBehind(ctx, m.id, u); errors.Is(err, volumelog.ErrDiverged) {
		return api.Errorf(api.CodeConflict, "%w", err).Because(reasonDiverged)
	} else if err != nil {
		return err
	}
	if lacks, err := m.engine.LacksKeyIn(ctx, m.to); err != nil {
		return err
	} else if lacks {
		return api.Errorf(api.CodeConflict, "the mirror lacks its data key, so --allow-loss cannot switch it: "+
			"if the old bucket is lost for good, try to export the volume, and then delete it with --lost").Because(reasonGap)
	}
	if err := m.checkMap(ctx); err != nil {
		return err
	}
	if !m.request.AllowLoss {
		return api.Errorf(api.CodeConflict, "%s", m.describeGap(ctx, u, cause)).Because(reasonGap)
	}
	m.gap = true
	return nil
}

// checkMap refuses a volume whose map was lost with the old bucket, during a load or a rollback.
func (m *move) checkMap(ctx context.Context) error {
	if m.from != nil {
		return nil
	}
	if lacks, err := m.engine.LacksMapIn(ctx, m.to); err != nil || !lacks {
		return err
	}
	return api.Errorf(api.CodeConflict, "neither this node nor the mirror has its whole map, so --allow-loss cannot switch it: "+
		"if the old bucket is lost for good, delete the volume with --lost, and restore it from the mirror").Because(reasonGap)
}

// describeGap says how far the mirror is behind, or else why it has failed its check.
func (m *move) describeGap(ctx context.Context, u volumelog.Uploaded, cause error) string {
	there, err := volumelog.Inspect(ctx, m.to, m.id, false)
	switch {
	case errors.Is(err, volumelog.ErrNoVolume):
		return "the mirror has nothing of it"
	case err != nil, there.Err != nil, there.LSN >= u.LSN:
		return cause.Error()
	}
	text := fmt.Sprintf("the mirror ends at LSN %d of %d", there.LSN, u.LSN)
	if !there.Time.IsZero() && !u.Time.IsZero() {
		text += fmt.Sprintf(", and lacks writes made between %s and %s", there.Time.UTC().Format(time.RFC3339), u.Time.UTC().Format(time.RFC3339))
	}
	return text
}

// refuseGaps returns the error for the volumes that the mirror lacks data of. gaps has a line for each.
func refuseGaps(gaps, switched []string, allowLoss bool) error {
	outcome := "nothing was switched"
	if len(switched) > 0 {
		outcome = "the switch stopped after " + units.Names("volume", switched)
	}
	text := fmt.Sprintf("%s, because the mirror lacks uploaded data of %s:%s", outcome, units.Count(len(gaps), "volume"), units.Lines(gaps))
	if !allowLoss {
		text += "\nif the old bucket is lost for good, repeat with --allow-loss, " +
			"which keeps the backlog, and makes the missing blocks unreadable unless the read cache has them"
	}
	return api.Errorf(api.CodeConflict, "%s", text)
}

// reportDiverged returns the error for the volumes that the switch has left out, if there are any.
func (c *coordinator) reportDiverged() error {
	if len(c.diverged) == 0 {
		return nil
	}
	outcome := ErrLeftBehind
	if len(c.volumesIn(c.request.To)) == 0 {
		outcome = errors.New("nothing was switched")
	}
	return api.Errorf(api.CodeConflict, "%w; the mirror has another history of %s, left in the old bucket:%s\n"+
		"unless another site has restored from the mirror, this site's disks are probably older than the mirror, as after a start from a backup: "+
		"start from the current disks, or rebuild the site from the mirror\n"+
		`otherwise, to keep this site's data, copy it to a new volume with "isergate volume export" and "isergate volume import"; `+
		"only if the mirror's history is the right one, delete the volume with --lost and restore it from the mirror",
		outcome, units.Count(len(c.diverged), "volume"), units.Lines(slices.Sorted(maps.Values(c.diverged))))
}

// keepPins protects the copy's clones from releases of pins that it has not seen yet.
func (m *move) keepPins(ctx context.Context) error {
	var current volumelog.SnapshotTable
	if m.engine != nil {
		for _, s := range m.engine.Snapshots() {
			current.Snapshots = append(current.Snapshots, s.Snapshot)
		}
	}
	state := m.Catalog.State()
	if state.MirrorAt(m.request.To) != nil && state.KeepsMirrorRecords() {
		return volumelog.KeepPins(ctx, m.to, m.id, &current)
	} else if m.engine == nil { // its table is unknown, and CatchUp checks the log
		return nil
	}
	served := func(clone uuid.UUID) bool {
		v := state.VolumeByID(clone)
		return v != nil && v.Bucket == m.request.To
	}
	err := (&volumelog.Pair{From: m.from, To: m.to, Owned: served}).CheckReleases(ctx, m.id, &current)
	if errors.Is(err, volumelog.ErrPinNeeded) {
		return api.Errorf(api.CodeConflict, "%w", err)
	}
	return err
}

// bridgeGap prepares the mirror for a volume whose uploads are paused.
func (m *move) bridgeGap(ctx context.Context, name string) (err error) {
	stored, err := volumelog.ListSnapshotManifests(ctx, m.to, m.id)
	if err != nil {
		return err
	}
	var lost []string
	for _, s := range m.engine.Snapshots() {
		if !s.Position.IsZero() && !s.Deleted && !slices.Contains(stored, s.Position) {
			lost = append(lost, s.Name)
		}
	}
	if len(lost) > 0 {
		m.result.Warnings = append(m.result.Warnings, fmt.Sprintf("volume %s: the mirror lacks %s: delete what is lost, because it holds collection back", name, units.Names("snapshot", lost)))
	}
	m.result.MissingBytes, err = m.engine.BridgeGapIn(ctx, m.to)
	return err
}

// resumeAfterGap resumes uploads in a new epoch, which uploads again what had overtaken a hole in the
// old bucket. It then rewrites what the read cache has of the missing data, and reports the rest.
func (m *move) resumeAfterGap(ctx context.Context, name string, resume func()) {
	waiting, cancel := context.WithTimeout(ctx, epochTimeout)
	defer cancel()
	if m.engine.EndEpoch(waiting) != nil {
		m.Go(func(ctx context.Context) {
			if m.engine.EndEpoch(ctx) == nil {
				resume()
			}
		})
	} else {
		resume()
	}
	for m.engine.Uploaded().Writer == (volumelog.Identity{}) && backoff.Sleep(waiting, 10*time.Millisecond) == nil {
	}
	repaired, err := int64(0), waiting.Err()
	if err == nil && m.result.MissingBytes > 0 {
		repaired, err = m.engine.Repair(ctx)
	}
	if m.engine.Uploaded().Writer == (volumelog.Identity{}) || m.engine.ResumeAfterGap(ctx) != nil {
		m.result.Warnings = append(m.result.Warnings, fmt.Sprintf(`volume %s: its snapshots and history were not checked: run "isergate volume verify %[1]s"`, name))
	} else if gaps := m.engine.HistoryGaps(); len(gaps) > 0 {
		until := "now"
		if gaps[len(gaps)-1].To.IsZero() {
			until = "the lost blocks are overwritten"
		}
		m.result.Warnings = append(m.result.Warnings, fmt.Sprintf("volume %s: its history has a gap from %s until %s", name, gaps[0].From.UTC().Format(time.RFC3339), until))
	}
	if m.result.MissingBytes == 0 {
		return
	}
	text := fmt.Sprintf("the mirror lacked %s of uploaded data", units.Size(m.result.MissingBytes).Human())
	m.Event("error", "mirror_incomplete", m.id, text)
	if err == nil && repaired >= m.result.MissingBytes {
		text += `; all of it was rewritten from the read cache`
	} else {
		text += fmt.Sprintf(`; %s was rewritten from the read cache, and the rest cannot be read: see "isergate volume verify %s"`, units.Size(repaired).Human(), name)
	}
	m.result.Warnings = append(m.result.Warnings, "volume "+name+": "+text)
}
