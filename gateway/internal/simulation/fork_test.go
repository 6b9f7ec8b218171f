package simulation

import (
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// eraseRestores takes steps that chance rarely puts in order. While a site is down, a second one
// restores its volume and writes, and a third restores that with an empty cache. A rollback erases
// both, the first site goes on, and the third reads. It reports whether any volume was suitable.
func (s *simulation) eraseRestores() bool {
	for _, site := range s.sites {
		others := except(s.sites, site)
		for _, c := range site.copies {
			// Below format level 6 a restore skips no epochs, and the read may return wrong data.
			unable := func(x *modelSite) bool {
				return x.down || x.impaired() || x.copyOf(c.id) != nil || x.state.RequireLevel6("skipped epochs") != nil
			}
			if !site.down && !site.impaired() && !c.mayFail() && c.listed.Trash == nil && !slices.ContainsFunc(others, unable) {
				s.eraseRestoresOf(c, others[0], others[1])
				return true
			}
		}
	}
	return false
}

func (s *simulation) eraseRestoresOf(c *modelCopy, writer, reader *modelSite) {
	at := func(site *modelSite, name string, run func(simTurn)) {
		simTurn{simulation: s, site: site}.perform(name, run)
		s.observe(site)
	}
	onCopy := func(site *modelSite, name string, run func(simTurn)) {
		at(site, name, func(t simTurn) {
			if t.c = site.copyOf(c.id); t.c != nil {
				run(t)
			}
		})
	}
	upload := func(site *modelSite) {
		onCopy(site, "write", simTurn.write)
		onCopy(site, "waitVolume", simTurn.waitVolume)
		time.Sleep(2 * time.Second) // for a mirror
	}
	upload(c.site)
	b := c.bucket
	if other := s.otherBucket(b); s.checkStored(c.modelVolume, other).err == nil && s.chance(0.7) {
		b = other
	}
	restore := func(t simTurn) { _ = t.restore(c.modelVolume, b, api.RestoreVolume{Force: true}) }

	at(c.site, "crash and stay down", simTurn.stayDown)
	at(writer, "back up the buckets", simTurn.backUp)
	at(writer, "restoreVolume", restore)
	upload(writer)
	at(reader, "restoreVolume", restore)
	at(reader, "roll back", func(t simTurn) { t.rollBack(b, "volumes/") })
	at(c.site, "start", simTurn.startSite)
	upload(c.site)
	// A gateway writes in the second epoch after its restore, and each start opens one.
	at(c.site, "crash and stay down", simTurn.stayDown)
	at(c.site, "start", simTurn.startSite)
	upload(c.site)
	onCopy(reader, "read", func(t simTurn) {
		t.did(nil)
		t.checkCopy(t.c)
		t.counts["reads after an erased restore"]++
	})
}
