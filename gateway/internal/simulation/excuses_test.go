package simulation

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// An excuse names the disaster or mistake in the model that prevents progress until an operator
// repairs it. It is empty if there is none. The recommended site accepts no excuse.

func (t simTurn) volumeExcuse() string {
	switch c := t.c; {
	case c.fenced:
		return "taken over by another site"
	case c.damaged:
		return "damaged in its bucket"
	case c.leaving || c.mayPurge():
		return "being deleted"
	case t.site.state.Standby.Role.Changing():
		return "an unfinished switch-over"
	}
	return ""
}

func (t simTurn) mirrorExcuse() string {
	switch b := t.otherBucket(t.c.bucket); {
	case t.volumeExcuse() != "":
		return t.volumeExcuse()
	case t.c.takenOverIn(b):
		return "taken over in the mirror"
	case t.site.state.Level < 5 && slices.ContainsFunc(t.volumes, func(v *modelVolume) bool { return v.parent != nil && v.takenOverIn(b) }):
		return "a clone was restored in the mirror at format level 4"
	case t.c.restsOnDamage(b):
		return "damaged in the mirror"
	case t.follows():
		return "a standby does not mirror"
	case t.awaitsFencedAncestor(b):
		return "an ancestor was taken over by another site"
	}
	return ""
}

// awaitsFencedAncestor reports whether a clone has come from another site, which has also taken over an
// ancestor that this site still lists. Nobody copies that ancestor to b until it is deleted or restored here.
func (t simTurn) awaitsFencedAncestor(b *modelBucket) bool {
	for v := t.c.parent; v != nil && t.c.copies[0].site != t.site; v = v.parent {
		if c := t.site.copyOf(v.id); c != nil && c.fenced && c.bucket != b {
			return true
		}
	}
	return false
}

// snapshotExcuse allows for a mirror that has copied a damaged snapshot with a volume whose later writes
// made it whole. The snapshots that were readable at the restore must stay so: checkCopy reads them.
func (t simTurn) snapshotExcuse() string {
	damagedSource := func(c *modelCopy) bool { return c.damaged && c.bucket != t.c.bucket }
	if earlier := t.c.copies[:slices.Index(t.c.copies, t.c)]; slices.ContainsFunc(earlier, damagedSource) {
		return "restored from the mirror of a damaged bucket"
	}
	return t.volumeExcuse()
}

// siteExcuse returns the first excuse of any volume or its mirror.
func (t simTurn) siteExcuse() (excuse string) {
	for _, t.c = range t.site.copies {
		excuse = cmp.Or(excuse, Either(t.c.isMirrored(), t.mirrorExcuse(), t.volumeExcuse()))
	}
	return excuse
}

// excuseOfAll returns an excuse only if a problem names volumes, and each of them has one.
func (t simTurn) excuseOfAll(p api.Problem, excuse func(simTurn) string) (found string) {
	for _, name := range p.Volumes {
		i := slices.IndexFunc(t.site.copies, func(c *modelCopy) bool { return c.listed.Name == name })
		if i < 0 {
			return ""
		}
		t.c = t.site.copies[i]
		found = excuse(t)
		if found == "" {
			return ""
		}
	}
	return found
}

// excuseOfAny returns the first excuse among the volumes that may cause a problem.
func (t simTurn) excuseOfAny(excuse func(simTurn) string, mayCause func(*modelCopy) bool) (found string) {
	for _, t.c = range Those(t.site.copies, mayCause) {
		found = cmp.Or(found, excuse(t))
	}
	return found
}

func (t simTurn) hasMappedSnapshot(c *modelCopy) bool {
	return slices.ContainsFunc(t.site.state.Targets, func(x catalog.Target) bool {
		return slices.ContainsFunc(x.LUNs, func(l catalog.LUN) bool { return l.IsSnapshot() && l.Volume.String() == c.id })
	})
}

// lossExcuse says why a site may report that a volume has lost writes.
func (t simTurn) lossExcuse() string {
	switch {
	case t.recommended:
		return ""
	case !t.c.created.After(t.site.promoted): // the report outlives a deletion and a restore
		return "a promotion"
	case t.isCluster() && t.c.listed.Policy.Ack == "local":
		return "a failover below quorum"
	case t.c.damaged:
		return "damaged in its bucket"
	}
	return ""
}

func (t simTurn) problemExcuse(p api.Problem) string {
	role := t.site.state.Standby
	isOfSwitchOver := p.ID == "volume_not_served:standby" || p.ID == "volume_not_served:handover"
	isOfDeletedVolumes := strings.HasPrefix(p.ID, "job_failing:mirror-deleted-volumes:") || strings.HasPrefix(p.ID, "job_failing:mirror-deletions:")
	livesInMirror := func(c *modelCopy) bool {
		return slices.ContainsFunc(t.site.state.Mirrors, func(m catalog.Mirror) bool { return !m.Switched && m.URL == c.bucket.url })
	}
	switch {
	case p.Code == api.ProblemTooFewCopies && !t.isCluster():
		return "a founder without peers"
	case p.ID == "volume_not_served:handover" && t.follows(), isOfSwitchOver && role.Role.Changing():
		return "an unfinished switch-over"
	case p.ID == "volume_not_served:snapshot":
		return t.excuseOfAny(simTurn.snapshotExcuse, t.hasMappedSnapshot)
	case p.ID == "node_impaired:node_not_joined": // a fenced volume gets no new replica
		return t.excuseOfAny(simTurn.volumeExcuse, (*modelCopy).mayFail)
	case p.ID == "node_impaired:site_record_failing": // another site's history in the mirror looks like a newer one
		return t.excuseOfAny(simTurn.mirrorExcuse, func(c *modelCopy) bool {
			return c.takenOverIn(t.otherBucket(c.bucket)) && strings.Contains(p.Detail, "continue volume "+c.listed.Name+" from")
		})
	case p.ID == "mirror_behind:site:promoted" && role.URL != "":
		return "promoted without a mirror"
	case strings.HasSuffix(p.ID, ":unmirrored") && slices.ContainsFunc(t.site.copies, livesInMirror):
		return "restored in the mirror"
	case p.ID == "bucket_damaged:snapshots":
		return t.excuseOfAll(p, simTurn.snapshotExcuse)
	case isOfDeletedVolumes && t.namesUncopyableOrphan(p):
		return "deleted, and damaged in its bucket or forked in the mirror"
	}
	switch p.Code {
	case api.ProblemSiteTakenOver, api.ProblemStandbyBehind, api.ProblemStandbyNotReady:
		return Either(role.Role != "", "depends on another site", "")
	case api.ProblemPurgeSuspended:
		return "a purge awaits confirmation"
	case api.ProblemScheduleFailing: // it names all volumes of the schedule
		return t.excuseOfAny(simTurn.volumeExcuse, func(c *modelCopy) bool { return slices.Contains(p.Volumes, c.listed.Name) })
	case api.ProblemJobFailing:
		if len(p.Volumes) == 0 {
			return t.excuseOfAny(simTurn.volumeExcuse, func(c *modelCopy) bool { return strings.Contains(p.Detail, c.id) })
		}
	case api.ProblemMirrorBehind, api.ProblemMirrorDiverged, api.ProblemRecoveryFailed:
		return t.excuseOfAll(p, simTurn.mirrorExcuse)
	}
	return t.excuseOfAll(p, simTurn.volumeExcuse)
}

// namesUncopyableOrphan reports whether a problem names a volume that a mirror cannot copy. The model
// must know a cause, and the buckets must show its effect.
func (t simTurn) namesUncopyableOrphan(p api.Problem) bool {
	i := slices.IndexFunc(t.site.state.Mirrors, func(m catalog.Mirror) bool { return strings.HasSuffix(p.ID, ":"+m.Name) })
	if i < 0 {
		return false
	}
	source, mirror := t.bucketAt(t.site.state.Mirrors[i].Source), t.bucketAt(t.site.state.Mirrors[i].URL)
	inMirror := func(c *modelCopy) bool { return c.bucket == mirror }
	livedThere := func(c *modelCopy) bool { return c.site != t.site && inMirror(c) }
	return slices.ContainsFunc(t.volumes, func(v *modelVolume) bool {
		needsPin := t.site.state.Level < 5 && v.parent != nil && slices.ContainsFunc(v.copies, inMirror)
		switch {
		case !strings.Contains(p.Detail, v.id):
			return false
		case needsPin:
			return true
		case t.site.copyOf(v.id) != nil:
			return false
		case v.restsOnDamage(source):
			return t.showsDamage(v, source) || v.hasMoreIn(mirror, source)
		}
		return slices.ContainsFunc(v.copies, livedThere) && v.hasMoreIn(mirror, source)
	})
}

// showsDamage reports whether a verification finds the volume or an ancestor damaged in a bucket.
func (t simTurn) showsDamage(v *modelVolume, b *modelBucket) bool {
	found, err := volumelog.Inspect(t.t.Context(), b.shared.Raw(), uuid.MustParse(v.id), true)
	damaged := err != nil || found.Err != nil || len(found.Damaged)+len(found.Obstacles)+found.Cut.Objects > 0
	return damaged || v.parent != nil && t.showsDamage(v.parent, b)
}

// hasMoreIn reports whether b has an object of the volume or of an ancestor that the other bucket lacks.
func (v *modelVolume) hasMoreIn(b, other *modelBucket) bool {
	theirs := other.shared.Backup()
	for key, body := range b.shared.Backup() {
		if strings.HasPrefix(key, "volumes/"+v.id) && !bytes.Equal(body, theirs[key]) {
			return true
		}
	}
	return v.parent != nil && v.parent.hasMoreIn(b, other)
}
