package simulation

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	iscsiclient "github.com/isergate/isergate/iser/initiator"
)

const (
	progressLimit = 6 * time.Minute // for each demand
	restPeriod    = 10 * time.Second

	// These make up the names of counts.
	recommendedSites, otherSites = "recommended sites", "other sites"
	checksMade, checksSkipped    = ": checks made", ": checks skipped"
)

// demand fails the seed unless a check passes within progressLimit. An excuse skips the check, except
// at the recommended site.
func (t simTurn) demand(what, excuse string, check func(simTurn) error) {
	kind := Either(t.recommended, recommendedSites, otherSites)
	if excuse != "" && !t.recommended {
		t.counts[kind+checksSkipped]++
		t.counts["skipped: "+what+": "+excuse]++
		return
	}
	t.await(what, check)
	t.counts[kind+checksMade]++
	t.counts["progress: "+what]++
}

// await retries a step, each time with the site's present state.
func (t simTurn) await(what string, step func(simTurn) error) {
	for pause, began := 250*time.Millisecond, time.Now(); ; pause = min(2*pause, 16*time.Second) {
		var err error
		t.observe(t.site)
		if t.perform(what, func(t simTurn) { err = step(t) }); err == nil {
			t.as(what).did(nil)
			return
		} else if time.Since(began) > progressLimit {
			t.as(what).did(err)
			t.failf("no progress at %s: %s: %v", t.site.Name, what, err)
		}
		time.Sleep(pause)
	}
}

func (t simTurn) liveCopies() []*modelCopy {
	return Those(t.site.copies, func(c *modelCopy) bool { return c.listed.Trash == nil })
}

// demandOfEach makes a demand of each volume that is not in the trash.
func (t simTurn) demandOfEach(what string, excuse func(simTurn) string, check func(simTurn) error) {
	for _, t.c = range t.liveCopies() {
		t.demand(what, excuse(t), check)
	}
}

// demandCatchUp only watches, because a command that waits for an upload may also restart it.
func (t simTurn) demandCatchUp() {
	if t.recommended {
		t.finishDeletions()
		t.demandSameSettings()
	}
	t.demandOfEach("a volume uploads", simTurn.volumeExcuse, func(t simTurn) error {
		if marks := t.c.listed.Watermarks; marks.Object.LSN < marks.Acked.LSN {
			return fmt.Errorf("%s has uploaded LSN %d of %d", t.c, marks.Object.LSN, marks.Acked.LSN)
		}
		return t.restoresFrom(t.c.bucket)
	})
	for _, t.c = range Those(t.liveCopies(), (*modelCopy).isMirrored) {
		t.demand("a mirror catches up", t.mirrorExcuse(), func(t simTurn) error {
			if !slices.ContainsFunc(t.c.listed.Mirrors, func(m api.VolumeMirror) bool { return m.State == api.MirrorCurrent }) {
				return fmt.Errorf("the mirrors of %s are %s", t.c, Briefly(t.c.listed.Mirrors))
			}
			return t.restoresFrom(t.otherBucket(t.c.bucket))
		})
	}
}

func (c *modelCopy) isMirrored() bool {
	for _, m := range c.site.state.Mirrors {
		if !m.Switched && m.Source == c.bucket.url {
			return true
		}
	}
	return false
}

func (t simTurn) restoresFrom(b *modelBucket) error {
	if r := t.checkStored(t.c.modelVolume, b); r.err != nil || !t.c.content.has(r.content) {
		return fmt.Errorf("%s holds %v, but bucket %s restores %s", t.c, t.c.content, b.name, r)
	}
	return nil
}

// finishDeletions repeats the deletions whose outcome is unknown, and waits for the purges that are due.
func (t simTurn) finishDeletions() {
	for _, t.c = range t.site.copies {
		v, entry := t.c.listed, t.site.state.VolumeByID(uuid.MustParse(t.c.id))
		hasPass := v.Import != nil && v.Import.Snapshot != ""
		inFirstPass := entry != nil && entry.InFirstImport() // it may have been cancelled after its snapshot
		failedImport := v.State == "importing" && (!hasPass || inFirstPass)
		switch trash := v.Trash; {
		case trash == nil && v.State != "deleting" && !failedImport: // any deletion has failed before it began
			t.c.leaving, t.c.purging, t.c.purgeAt = false, false, time.Time{}
		case trash != nil && time.Until(trash.PurgeAt) > theftDelay/2: // the end of a hold has begun the deletion delay
		case trash == nil || trash.HeldBy == "":
			t.demand("a deletion ends", "", func(t simTurn) error {
				if t.c.gone {
					return nil
				} else if trash == nil {
					t.did(t.api.DeleteVolume(t.ctx, t.c.id, api.DeleteVolume{Purge: t.c.purging}))
				}
				return fmt.Errorf("%s is still %s: %s", t.c, t.c.listed.State, Briefly(t.c.listed.Trash))
			})
		}
	}
}

// resolveTakeovers deletes the volumes that another site may have taken over, and restores half of
// them, as the runbook says. Otherwise each would excuse the demands on the whole site.
func (t simTurn) resolveTakeovers() {
	for _, t.c = range Those(t.site.copies, func(c *modelCopy) bool { return c.fenced }) {
		c := t.c
		t.checkCopy(c)
		t.perform("verifyVolume", simTurn.verify)
		t.perform("deleteVolume", func(t simTurn) {
			if c.listed.Protected {
				err := ErrorOf(t.api.UnprotectVolume(t.ctx, c.id))
				c.protected = c.protected && WasRefused(err)
			}
			t.as("detachAll").did(ErrorOf(t.api.DetachAll(t.ctx, c.id)))
			t.as("unmapLUN").unmap()
			t.delete(api.DeleteVolume{Lost: true})
		})
		t.observe(t.site)
		if !c.gone {
			continue
		}
		t.counts["volumes that were given up after a takeover"]++
		if t.c = nil; t.chance(0.5) {
			t.perform("restoreVolume", func(t simTurn) { _ = t.restore(c.modelVolume, c.bucket, api.RestoreVolume{Force: true}) })
			t.observe(t.site)
		}
	}
}

// demandProgress writes one block of each volume twice, and requires the first write's object to be
// collected. The other blocks remain for the final restore.
func (t simTurn) demandProgress() {
	t.await("the nodes return to service", simTurn.resumeNodes)
	for _, t.c = range t.liveCopies() {
		if t.recommended || t.volumeExcuse() == "" {
			t.await("a volume is released", simTurn.releaseForWrites)
		}
	}
	garbage := map[*modelCopy]string{}
	for round := range 2 {
		t.demandOfEach("a volume takes a write and reads it back", simTurn.volumeExcuse, simTurn.writeAndRead)
		t.demandCatchUp()
		if round == 0 {
			for _, c := range t.liveCopies() {
				garbage[c] = t.tryRestore(c.modelVolume, c.bucket).firstObject
			}
		}
	}
	t.demandOfEach("a volume collects", simTurn.volumeExcuse, func(t simTurn) error { return t.collects(garbage[t.c]) })
	if t.isCluster() {
		t.demandOfEach("a volume has all its replicas", simTurn.volumeExcuse, simTurn.hasAllReplicas)
	}
	t.demand("no job is failing or overdue", cmp.Or(t.demandHealth(), t.siteExcuse()), simTurn.jobsWork)
	t.demand("the site comes to rest", "", simTurn.rests)
}

// resumeNodes ends the drains and the maintenance that commands have begun.
func (t simTurn) resumeNodes() error {
	if !t.isCluster() {
		return nil
	}
	cluster, err := t.api.Cluster(t.ctx)
	for _, n := range cluster.Nodes {
		if n.MaintenanceUntil != nil {
			err = errors.Join(err, t.api.EndMaintenance(t.ctx, n.ID))
		}
		if n.State == "draining" && n.Alive {
			err = errors.Join(err, t.api.ChangeNode(t.ctx, n.ID, api.ChangeNode{State: "up"}))
		}
	}
	t.site.drained = nil
	return err
}

// releaseForWrites undoes the commands that keep a new host from writing, or keep garbage for minutes.
func (t simTurn) releaseForWrites() error {
	v := t.c.listed
	err := ErrorOf(t.api.DetachAll(t.ctx, t.c.id))
	if v.Import != nil && v.Import.Unfinished {
		err = errors.Join(err, t.cancelImport(t.ctx, t.api))
	}
	if len(t.site.state.Schedules) > Either(t.recommended, 1, 0) {
		err = errors.Join(err, t.api.DeleteSchedule(t.ctx, "often"))
	}
	if v.History.Seconds > shortHistory.Seconds() {
		t.c.protected = false
		err = errors.Join(err, ErrorOf(t.api.UnprotectVolume(t.ctx, t.c.id)))
		err = errors.Join(err, ErrorOf(t.api.ChangeVolume(t.ctx, t.c.id, api.ChangeVolume{HistorySeconds: new(shortHistory.Seconds())})))
	}
	return err
}

// writeAndRead uses a new target, which has no ACL. Once the host has its disk, no command may fail.
func (t simTurn) writeAndRead() error {
	target := t.as("createTarget").createTarget()
	defer func() { t.as("deleteTarget").did(t.api.DeleteTarget(t.ctx, target)) }()
	lun, err := t.api.MapLUN(t.ctx, target, api.MapLUN{Volume: t.c.id})
	if err != nil {
		return err
	}
	x, err := t.login(api.Mapping{Target: target, LUN: lun.Number}, t.c.modelVolume)
	if err != nil {
		return err
	}
	defer x.session.Close()
	w := t.planWrite(0, 1)
	if err = t.writeChecked(x, w); t.reportsPossibleLoss(err) {
		err = t.writeChecked(x, w)
	}
	if err != nil {
		t.failf("no progress: a write to %s fails: %v", t.c, err)
	}
	t.c.change(true, w.effect)
	if err := x.session.Reconnect(t.portalNode(t.site)); err != nil {
		return err
	}
	var got modelImage
	data, err := x.disk.Read(0, len(got)*ModelBlock)
	for i := range got {
		got[i] = stampOf(data[i*ModelBlock:])
	}
	if err != nil || !t.c.content.has(got) {
		t.failf("a host reads %s as %v (%v), want %v", t.c, got, err, t.c.content)
	}
	return nil
}

// reportsPossibleLoss recognizes the one write that must fail after a failover below level quorum.
func (t simTurn) reportsPossibleLoss(err error) bool {
	status, ok := errors.AsType[*iscsiclient.StatusError](err)
	belowQuorum := !t.recommended && t.isCluster() && t.c.listed.Policy.Ack == "local"
	return ok && belowQuorum && status.Sense.Is(iscsiclient.KeyHardwareError, 0x0c, 2)
}

// collects runs a cycle of collection, after which the bucket must lack an object.
func (t simTurn) collects(key string) error {
	if key == "" {
		t.failf("bucket %s had no object with the first write to %s", t.c.bucket.name, t.c)
	}
	result, err := t.api.CollectVolume(t.ctx, t.c.id, api.CollectVolume{GraceSeconds: new(0.0), Wait: true})
	if _, missing := t.c.bucket.shared.Raw().Head(t.ctx, key); err == nil && missing == nil {
		return fmt.Errorf("%s keeps the overwritten %s: %s", t.c, key, Briefly(result))
	}
	return err
}

func (t simTurn) hasAllReplicas() error {
	v := t.c.listed
	if inSync := Those(v.Replicas, func(r api.Replica) bool { return r.InSync }); len(inSync) < len(t.site.Nodes) || !v.ContractMet {
		return fmt.Errorf("%s has the replicas %s, contract met: %t", t.c, Briefly(v.Replicas), v.ContractMet)
	}
	return nil
}

// demandHealth waits until no problem is open without an excuse. The check counts as made only if
// health is then green. It returns the excuse.
func (t simTurn) demandHealth() (excuse string) {
	check := func(t simTurn) error {
		health, err := t.api.Health(t.ctx)
		var open []string
		excuse = ""
		for _, p := range health.Problems {
			if p.Severity == api.SeverityNotice {
				continue
			}
			if p.Code == api.ProblemWritesLost { // it stays open until it is acknowledged
				cause := t.excuseOfAll(p, simTurn.lossExcuse)
				if cause == "" {
					t.failf("a false alarm at %s: %s %s", t.site.Name, p.Summary, p.Detail)
				}
				t.counts["reports of lost writes: "+cause]++
				t.as("acknowledgeProblem").did(t.api.AcknowledgeProblem(t.ctx, p.ID, api.AcknowledgeProblem{}), p.ID)
			} else if p.ID == "host_cut_off:network" && t.explainsAlarm(p) { // the model's hosts do not log in again
				t.as("acknowledgeProblem").did(t.api.AcknowledgeProblem(t.ctx, p.ID, api.AcknowledgeProblem{}), p.ID)
			} else if cause := t.problemExcuse(p); cause != "" && !t.recommended {
				excuse = cmp.Or(excuse, cause)
				continue
			} else if p.Code == api.ProblemRecoveryFailed && !t.recommended { // after a repair, the next check is an hour away
				for _, t.c = range t.liveCopies() {
					t.as("checkRecovery").checkRecovery()
				}
			}
			open = append(open, p.ID+": "+p.Summary+" "+p.Detail)
		}
		if err == nil && (len(open) > 0 || excuse == "" && health.Verdict != api.SeverityOK) {
			return fmt.Errorf("health is %s: %s", health.Verdict, strings.Join(open, "; "))
		}
		return err
	}
	t.await("every problem has a cause", check)
	t.demand("health is green", excuse, check)
	return excuse
}

// jobsWork is stricter than health: it also refuses a job that still retries, or waits for an outage.
func (t simTurn) jobsWork() error {
	all, err := t.api.Jobs(t.ctx)
	if err == nil && (len(all.Items) == 0 || len(all.Unreachable) > 0) {
		return fmt.Errorf("the list of jobs is incomplete: %s", Briefly(all))
	}
	for _, j := range all.Items {
		isDamaged := func(v *modelVolume) bool { return v.id == j.VolumeUUID && v.restsOnDamage(t.bucketAt(j.Bucket)) }
		if j.Name == "standby-catch-up" && slices.ContainsFunc(t.volumes, isDamaged) { // at the site that it follows
			continue
		}
		if since := cmp.Or(j.RunningSince, j.NextRun); j.Error != "" || !since.IsZero() && time.Since(since) > time.Minute {
			err = errors.Join(err, fmt.Errorf("%+v", j))
		}
	}
	return err
}

// rests fails while an idle volume keeps changing its owner or writing to its log.
func (t simTurn) rests() error {
	positions := func() (all []string) {
		for _, t.c = range t.site.copies {
			if v := t.c.listed; t.recommended || t.volumeExcuse() == "" {
				all = append(all, fmt.Sprintf("%s in epoch %d at LSN %d", v.Name, v.Epoch, v.Watermarks.Acked.LSN))
			}
		}
		return all
	}
	before := positions()
	time.Sleep(restPeriod)
	if t.observe(t.site); !slices.Equal(before, positions()) {
		return fmt.Errorf("livelock: %v became %v", before, positions())
	}
	return nil
}
