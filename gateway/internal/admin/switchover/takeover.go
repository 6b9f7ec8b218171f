package switchover

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/importpass"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// scanWait bounds a promotion's search for volumes that the configuration lacks.
const scanWait = time.Minute

const unplannedLoss = "the site was taken over without a handover, so writes that had not reached the bucket are lost"

// takeover is one attempt to promote the volumes of a site.
type takeover struct {
	*Service
	bucket  objectstore.Bucket
	role    catalog.Standby
	site    *standby.Site
	reports standby.Reports
	resumed bool // an earlier attempt may have restored volumes
	force   bool

	unrecorded []standby.Volume // in site, but not in its export
	imports    []standby.Volume // unfinished, and not in site
}

// planned reports whether the site has handed over, or this site cancels its own handover.
func (t *takeover) planned() bool { return t.site.HandedOver || t.role.Home != "" }

// verdict is what a promotion knows of one volume.
type verdict struct {
	stepOutcome
	loss string // evidence that it lacks the former site's data
}

// verify compares each volume in the bucket with what the former site has recorded of it.
func (t *takeover) verify(ctx context.Context) []verdict {
	var own []uuid.UUID
	if t.resumed {
		own = t.standbyNodes(false)
	}
	state, found := t.opt.Catalog.State(), make([]verdict, len(t.site.Volumes))
	fleet.ForAll(t.site.Volumes, parallelSteps, func(i int, v standby.Volume) {
		switch x, listed := &found[i], state.VolumeByID(v.ID); {
		case listed == nil:
			x.loss, x.err = t.site.Verify(ctx, t.bucket, v, t.reports, own)
		case listed.Bucket != t.role.URL:
			x.loss = "this site serves its own copy, from " + api.ReadableURLs(listed.Bucket)
		case v.HasReceipt():
			_, x.loss, x.err = v.RestoredAt(ctx, t.bucket)
		}
	})
	return found
}

// run restores the volumes that the site lacks, and waits until all are served. After a handover it
// verifies them first. After a disaster it compares them afterwards, which takes no request.
func (t *takeover) run(ctx context.Context, out *api.Promoted) (err error) {
	if t.reports, err = t.site.ReadReports(ctx, t.bucket, t.opt.Keys); err != nil {
		return errBucket(err)
	}
	state, found := t.opt.Catalog.State(), make([]verdict, len(t.site.Volumes))
	if t.planned() {
		found = t.verify(ctx)
	}
	var missing []standby.Volume
	of, unknownLoss := map[uuid.UUID]*verdict{}, t.unknownLosses()
	for i, v := range t.site.Inheritances(t.planned()) {
		x, unlisted := &found[i], state.VolumeByID(v.ID) == nil
		switch {
		case unlisted && x.loss != "" && !t.force:
			x.err = fmt.Errorf("the bucket does not hold what was handed over: %s; complete the bucket, or accept the loss with --force", x.loss)
		case x.loss != "":
			v.Planned, v.Reload = false, true
			t.opt.Ledger.RecordLoss(v.ID, time.Now(), x.loss)
		case unlisted && unknownLoss[v.ID.String()]:
			t.opt.Ledger.RecordLoss(v.ID, time.Now(), unplannedLoss)
		}
		if lost := v.LostWrites; unlisted && lost != nil {
			t.opt.Ledger.RecordLoss(v.ID, lost.Last, lost.Reason)
		}
		if unlisted && x.err == nil {
			missing, of[v.ID] = append(missing, v), x
		}
	}
	if err := t.opt.Ledger.Save(ctx); err != nil { // a repeated promotion skips listed volumes
		return err
	}
	outcomes, _ := t.stepVolumes(ctx, missing, api.StandbyStep{Step: stepPromote, URL: t.role.URL}) // each has its error
	for i, o := range outcomes {
		id := missing[i].ID
		x := of[id]
		if x.stepOutcome = o; o.err != nil || x.loss != "" || o.Generation == 0 { // an older node reports no generation
			continue
		}
		if t.planned() { // the bucket may have changed since it was verified
			x.loss = t.reports.Mismatch(id, o.LSN, 0)
		} else {
			x.loss = cmp.Or(t.reports.Mismatch(id, o.LSN, lineage.BeforeRestore(o.Generation)), t.reports.Pending(id, o.LSN))
		}
		if x.loss != "" {
			t.opt.Ledger.RecordLoss(id, time.Now(), x.loss)
		}
	}
	if err := cmp.Or(ctx.Err(), t.opt.Volumes.Refresh(), t.noteUndeleted(ctx, missing, out)); err != nil {
		return err
	}
	t.await(ctx, found, out)
	return ctx.Err()
}

// noteUndeleted reports the restored volumes that have left the trash since the configuration was
// published, and saves the ledger.
func (t *takeover) noteUndeleted(ctx context.Context, restored []standby.Volume, out *api.Promoted) error {
	state := t.opt.Catalog.State()
	for _, v := range restored {
		if entry := state.VolumeByID(v.ID); entry != nil && entry.Trash.Name != v.Trash.Name {
			t.opt.Ledger.RecordLoss(v.ID, time.Now(), unplannedLoss)
			out.Warnings = append(out.Warnings, "volume "+entry.Name+" had been undeleted at the former site, and is not mapped here")
		}
	}
	return t.opt.Ledger.Save(ctx)
}

// unknownLosses returns the UUIDs of the volumes that may have acknowledged writes since their last report.
func (t *takeover) unknownLosses() map[string]bool {
	all, fenced := map[string]bool{}, t.site.MirrorOf == "" && t.site.MovedTo == ""
	for _, v := range t.site.Export.Volumes {
		all[v.UUID] = !t.planned() && (!fenced || v.Policy.Ack != cache.Object.String() || v.Policy.OnUnmet == cache.Degrade.String())
	}
	for _, v := range t.unrecorded {
		all[v.ID.String()] = true
	}
	return all
}

// await waits until the volumes are served, and adds their verdicts to out.
func (t *takeover) await(ctx context.Context, found []verdict, out *api.Promoted) {
	fleet.ForAll(t.site.Volumes, parallelSteps, func(i int, v standby.Volume) {
		if x := &found[i]; x.err == nil && !x.Absent {
			_, x.err = t.opt.AwaitServed(ctx, v.ID)
		}
	})
	out.Lossless = t.site.HandedOver
	for i, v := range t.site.Volumes {
		x, result := found[i], api.PromotedVolume{UUID: v.ID.String(), Name: v.Name, Trashed: v.Trashed()}
		out.Lossless = out.Lossless && v.HasReceipt() && x.loss == "" && x.err == nil && !x.Absent
		out.Warnings = append(out.Warnings, x.Warnings...)
		switch {
		case x.Absent:
			out.Warnings = append(out.Warnings, "volume "+v.Name+" is left out: it has not reached the bucket, or was purged")
			continue
		case x.err != nil:
			// The error may come from another node. One text for all such volumes lets them be listed together.
			if result.Error = x.err.Error(); strings.Contains(result.Error, buckets.ErrIncompleteCopy.Error()) {
				result.Error = `the copy is incomplete: wait for "isergate bucket copy", or run it again; only if its source is lost, use "isergate volume restore --allow-loss"`
			}
			out.Failed++
		case x.loss != "":
			out.Warnings = append(out.Warnings, "volume "+v.Name+": "+x.loss)
		}
		if !x.LastWrite.IsZero() {
			result.LastWrite = &x.LastWrite
		}
		out.Volumes = append(out.Volumes, result)
	}
	slices.SortFunc(out.Volumes, func(x, y api.PromotedVolume) int { return cmp.Compare(x.Name, y.Name) })
}

// UnknownVolumes warns of each volume in the bucket that neither site lists, and that is not deleted.
// It may be newer than the configuration, or belong to a third site, so only an operator restores it.
func UnknownVolumes(ctx context.Context, b objectstore.Bucket, site *standby.Site, state *catalog.State) (warnings []string) {
	ctx, cancel := context.WithTimeout(ctx, scanWait)
	defer cancel()
	var known []uuid.UUID
	for _, v := range site.Volumes {
		known = append(known, v.ID)
	}
	for _, v := range state.Volumes {
		known = append(known, v.ID)
	}
	found, err := volumelog.ScanUnknown(ctx, b, known)
	if err != nil {
		return []string{fmt.Sprintf(`cannot search the bucket for volumes that the published configuration lacks: %v; see "isergate bucket inspect"`, err)}
	}
	for _, v := range found {
		if deleted, _ := volumelog.ReadDeletion(ctx, b, v.ID); deleted != nil { // in doubt it is named
			continue
		}
		restore := fmt.Sprintf("isergate volume restore --from %s --volume %s", buckets.Quote(b.URL()), v.ID)
		why, advice := "is in the bucket but not in the published configuration", "unless it was deleted or another site serves it, run: "+restore
		if disk, _ := volumelog.ReadDisk(ctx, b, v.ID); disk.Incomplete {
			why, advice = "has an unfinished import", importpass.PurgeAdvice(buckets.Quote(b.URL()), v.ID)
			if !importpass.NeverWhole(disk, v.Snapshots) {
				advice = fmt.Sprintf(`if the import did finish, run "%s --allow-loss"; otherwise, %s`, restore, advice)
			}
		}
		warnings = append(warnings, fmt.Sprintf("volume %q %s, so it is left out; %s", v.Name, why, advice))
	}
	return warnings
}
