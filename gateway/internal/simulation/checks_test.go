package simulation

import (
	"context"
	"slices"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// checkStored checks that a bucket has lost nothing of a volume since the last check.
func (s *simulation) checkStored(v *modelVolume, b *modelBucket) trialRestore {
	r, stored := s.tryRestore(v, b), v.in(b)
	survived := len(stored.survivors) > 0
	v.updateSurvivors(b)
	rivalled := survived && len(v.copies) > 1
	mayFail := func() bool { return stored.floor == nil || survived || v.mayBePurged(b) || s.hasAcceptedLoss(v, b) }
	switch {
	case r.err == nil && !v.states.has(r.content):
		s.failf("bucket %s restores %s as %s, which it never held", b.name, v.name, r)
	case stored.damaged && !stored.rolledBack:
		return r
	case r.err != nil && mayFail():
		stored.floor, stored.snapshots = nil, nil
		return r
	case r.err == nil && v.unfenced, r.err == nil && rivalled: // the newer owner wins in the end, also in the mirror
		stored.snapshots = nil
	case r.err != nil || stored.floor != nil && !v.since(stored.floor...).has(r.content):
		s.failf("bucket %s held %s as %v, and now restores %s", b.name, v.name, stored.floor, r)
	}
	owed := stored.snapshots
	stored.floor, stored.snapshots = modelImages{r.content}, nil
	for _, x := range v.snapshots {
		switch got, ok := r.snapshots[x.name]; {
		case ok && !x.content.has(got):
			s.failf("bucket %s holds %s@%s as %v, want %v", b.name, v.name, x.name, got, x.content)
		case ok:
			stored.snapshots = append(stored.snapshots, x)
		case !x.deleted && slices.Contains(owed, x):
			s.failf("bucket %s has lost %s@%s", b.name, v.name, x.name)
		}
	}
	s.counts["check: a bucket keeps what it had"+Either(stored.damaged, " after a rollback", "")]++
	return r
}

// checkClaim checks a gateway's claim that a bucket has all of a copy.
func (s *simulation) checkClaim(claim string, c *modelCopy, b *modelBucket) {
	if c.mayPurge() || c.fenced && c.mayBePurged(b) || s.racesWithSurvivor(c, b) {
		return
	}
	r := s.checkStored(c.modelVolume, b)
	if want := Either(c.fenced, c.since(c.content...), c.content); r.err != nil || !want.has(r.content) {
		s.failf("%s was untrue: %s holds %v, but bucket %s restores %s", claim, c, c.content, b.name, r)
	}
	for _, x := range c.kept {
		if _, ok := r.snapshots[x.name]; !ok && !x.deleted && (claim != mirrorWait || !s.lostInSource(c, x)) {
			s.failf("%s was untrue: bucket %s lacks snapshot %s of %s", claim, b.name, x.name, c)
		}
	}
	s.counts["check: "+claim]++
}

// racesWithSurvivor reports whether another site that has outlived a rollback has uploaded the volume
// or an ancestor during the action. That may have been after the gateway read the bucket.
func (s *simulation) racesWithSurvivor(c *modelCopy, b *modelBucket) bool {
	synctest.Wait()
	return slices.ContainsFunc(c.in(b).survivors, func(other *modelCopy) bool {
		at, uploaded := other.site.Link(b.shared).Uploads.Load(other.id)
		return other.site != c.site && uploaded && at.(time.Time).After(s.actionBegan)
	})
}

const mirrorWait = "a wait for a mirror"

// lostInSource reports whether a rollback has taken a snapshot from the copy's own bucket.
func (s *simulation) lostInSource(c *modelCopy, x *modelSnapshot) bool {
	_, ok := s.tryRestore(c.modelVolume, c.bucket).snapshots[x.name]
	return c.damaged && !ok
}

// checkUploaded checks a wait for level object. That level means that the bucket has accepted the
// uploads, and says nothing of a later rollback.
func (t simTurn) checkUploaded(c *modelCopy) {
	if !c.damaged {
		t.checkClaim("a wait for level object", c, c.bucket)
	}
}

func exportDisk(ctx context.Context, client *api.Client, c *modelCopy, suffix string) (got modelImage, err error) {
	err = client.ExportImage(ctx, c.id+suffix, func(disk diskimage.Source) error {
		return diskimage.Each(ctx, disk, func(chunk diskimage.Chunk) error {
			for off := chunk.Offset; off < min(chunk.End(), int64(len(got))*ModelBlock); off += ModelBlock {
				got[off/ModelBlock] = stampOf(chunk.Data[off-chunk.Offset:])
			}
			return nil
		})
	})
	endPass(ctx, client, c.id, err)
	return got, err
}

// checkDisk reads a volume or snapshot through its gateway.
func (s *simulation) checkDisk(c *modelCopy, suffix string, want modelImages) (got modelImage, ok bool) {
	twoNodesOut := len(c.site.drained) > 0 && c.site.impaired()
	excused := c.mayFail() || len(c.site.outages) > 0 || twoNodesOut || c.lostOnlyReplica()
	err := s.persist(c.site, Either(excused, 0, 90*time.Second), func(ctx context.Context, client *api.Client) (err error) {
		got, err = exportDisk(ctx, client, c, suffix)
		return err
	})
	switch {
	case err != nil && !excused && !c.mayFail():
		s.failf("%s%s at %s is unreadable: %v", c.name, suffix, c.site.Name, err)
	case err != nil && s.recommended && !c.mayFail():
		s.tracef("%s: the faults end, and a read is repeated", c.site.Name)
		c.site.endOutages()
		s.start(c.site)
		return s.checkDisk(c, suffix, want)
	case err != nil:
		s.counts["reads that a fault explains"]++
	case !want.has(got) && suffix == "" && c.states.has(got) && c.mayReadAnotherSite():
		s.counts["reads of another site's data below format level 6"]++
		c.change(false, func(modelImage) modelImages { return modelImages{got} })
	case !want.has(got):
		s.failf("%s%s at %s reads %v, want %v", c.name, suffix, c.site.Name, got, want)
	default:
		s.counts["check: a disk reads right"]++
	}
	return got, err == nil
}

func (s *simulation) checkCopy(c *modelCopy) {
	if c.listed.Trash == nil {
		if got, ok := s.checkDisk(c, "", c.content); ok && c.unread {
			c.content, c.unread = modelImages{got}, false
		}
	}
	for _, x := range c.kept {
		s.checkDisk(c, "@"+x.name, x.content)
	}
}

// checkHealth checks that a site without problems can be restored up to the watermarks that it shows.
// A gateway need not notice a rollback or a fence before it has verified the volume.
func (t simTurn) checkHealth(verified bool) {
	t.observe(t.site)
	health, err := t.api.Health(t.ctx)
	var problems []string
	for _, p := range health.Problems {
		problems = append(problems, p.ID)
	}
	if !t.did(err, health.Verdict, problems) || health.Verdict != api.SeverityOK {
		return
	}
	for _, c := range t.site.copies {
		acked := c.listed.Watermarks.Acked.LSN
		if c.listed.State != "available" || c.listed.Watermarks.Object.LSN < acked || acked == 0 || c.leaving || c.lossAccepted || !verified && c.mayFail() {
			continue
		}
		t.checkClaim("green health", c, c.bucket)
		other := t.otherBucket(c.bucket)
		for _, m := range c.listed.Mirrors {
			undisturbed := !c.restsOnDamage(other) && c.in(other).owner == nil
			if current := m.State == api.MirrorCurrent && m.Watermark.LSN >= acked; current && (verified || undisturbed) {
				t.checkClaim("green health of a mirror", c, other)
			}
		}
	}
}

func (s *simulation) checkBuckets() {
	for _, v := range s.volumes {
		for _, b := range s.buckets {
			s.checkStored(v, b)
		}
	}
}

// finish ends all faults, lets every delay expire, checks all sites and buckets, and demands progress.
func (s *simulation) finish() {
	if s.recommended {
		s.writeDuringOutage()
	}
	s.tracef("all faults end")
	s.checkBuckets()
	for _, site := range s.sites {
		site.endOutages()
		s.start(site)
	}
	// A purge takes one delay, and its way to the mirror another. The recommended site is watched meanwhile.
	time.Sleep(Either(s.recommended, 0, 2*longestDelay) + 20*time.Second)
	for _, site := range s.sites {
		if s.observe(site); len(site.copies) > 0 || s.recommended {
			s.finishSite(simTurn{simulation: s, site: site})
		}
	}
	s.lastDisturbances()
	s.setBackNodes()
	s.watchesAlarms = false // disasters follow
	if s.checkBuckets(); s.seed%theftEvery != theftSeed || !s.stealToken() {
		s.setBackSite()
		s.rebuild()
	}
}

func (s *simulation) finishSite(t simTurn) {
	t.resolveTakeovers()
	t.demandCatchUp()
	for _, t.c = range t.site.copies {
		s.checkCopy(t.c)
		if t.c.mayFail() {
			t.perform("verifyVolume", simTurn.verify)
		}
	}
	if t.c = nil; t.hasMirror() {
		t.perform("waitMirror", func(t simTurn) { t.waitMirror(true) })
	}
	t.await("the site's record is current", simTurn.checkRecord)
	t.demandProgress()
	t.perform("health", func(t simTurn) { t.checkHealth(true) })
	for _, t.c = range t.site.copies {
		t.perform("checkRecovery", simTurn.checkRecovery)
	}
}

// rebuild loses all sites, and restores at an empty gateway what the buckets owe.
func (s *simulation) rebuild() {
	s.tracef("all sites are lost")
	for _, site := range s.sites {
		s.destroy(site)
	}
	if s.recommended {
		spare := s.world.NewSite("spare", SiteOptions{Bucket: s.buckets[0].shared, Keys: s.keyFile()})
		s.sites = append(s.sites, &modelSite{WorldSite: spare, configured: s.buckets[0]})
	}
	t := simTurn{simulation: s, site: s.sites[len(s.sites)-1]}
	s.start(t.site)
	for _, v := range s.volumes {
		owing := Those(s.buckets[:], func(b *modelBucket) bool { return v.in(b).floor != nil && !v.mayBePurged(b) })
		if len(owing) == 0 {
			continue
		}
		t.perform("restoreVolume", func(t simTurn) {
			b := oneOf(s, owing...)
			if err := t.restore(v, b, api.RestoreVolume{AllowLoss: s.lostPin(v, b)}); err != nil {
				s.failf("an empty gateway cannot restore %s from %s: %v", v.name, b.name, err)
			}
		})
	}
	s.observe(t.site)
	for _, c := range t.site.copies {
		s.checkCopy(c)
	}
}
