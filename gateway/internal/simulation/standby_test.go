package simulation

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// modelHandover is an attempt to hand a site over. Its copies do not change once they are gone.
type modelHandover struct {
	from   *modelSite
	level  uint8
	copies []*modelCopy
	listed []*modelCopy // also those that an earlier command may have been about to unlist
}

func (t simTurn) follows() bool { return t.site.state.Standby.Role == catalog.Following }

func (t simTurn) publishes() bool { return t.site.state.Standby.Role == catalog.Publishing }

func (t simTurn) othersAre(role func(simTurn) bool) bool {
	return slices.ContainsFunc(t.sites, func(site *modelSite) bool { return site != t.site && !site.down && role(simTurn{site: site}) })
}

func (t simTurn) publishedBuckets() []*modelBucket {
	return Those(t.buckets[:], func(b *modelBucket) bool {
		records, _ := b.shared.Raw().List(t.t.Context(), "site/config/", "", 1)
		return len(records) > 0
	})
}

func standbyActions() []simAction {
	return []simAction{
		{"publishSite", themeStandby, when(func(t simTurn) bool {
			return t.hasVolumes() && t.site.state.Standby.Role == "" && !t.othersAre(simTurn.publishes)
		}, 6, 0.04), func(t simTurn) {
			r := api.PublishSite{Force: t.chance(0.3)}
			t.did(ErrorOf(t.api.PublishSite(t.ctx, r)), r)
		}},
		{"followSite", themeStandby, func(t simTurn) float64 {
			if len(t.publishedBuckets()) == 0 {
				return 0
			} else if t.follows() || t.publishes() && !t.othersAre(simTurn.publishes) {
				return 0.1
			}
			return Either(t.othersAre(simTurn.follows), 0.4, 3)
		}, simTurn.follow},
		{"handOverSite", themeStandby, func(t simTurn) float64 {
			if t.site.state.Standby.Role == catalog.HandingOver {
				return 5
			}
			suspect := slices.ContainsFunc(t.site.copies, func(c *modelCopy) bool { return c.damaged })
			return Either(t.publishes() && t.othersAre(simTurn.follows), Either(suspect || t.hasUnfinished(), 2.5, 1.2), 0.03)
		}, simTurn.handOver},
		{"promoteSite", themeStandby, func(t simTurn) float64 {
			switch t.site.state.Standby.Role {
			case catalog.Promoting, catalog.HandingOver:
				return 2
			case catalog.Following:
				return Either(t.othersAre(simTurn.publishes), 0.3, Either(t.site == t.lastSite, 2.0, 10))
			}
			return 0.02
		}, simTurn.promote},
		{"stopStandby", themeStandby, when(func(t simTurn) bool { return t.site.state.Standby.Role == catalog.Promoting }, 1, 0.06), func(t simTurn) {
			t.did(t.api.StopStandby(t.ctx))
		}},
	}
}

func (t simTurn) follow() {
	b := oneOf(t.simulation, t.publishedBuckets()...)
	r := api.FollowSite{URL: b.url, SetAside: t.chance(0.4)}
	err := ErrorOf(t.api.FollowSite(t.ctx, r))
	t.did(err, r)
	for _, c := range t.site.copies { // it gives up only what another site has taken over, or a fork that stays in its bucket
		forked := c.bucket != b && slices.ContainsFunc(c.copies, func(x *modelCopy) bool { return x.bucket == b })
		mayBeTakenOver := c.fenced || c.unfenced || c.contested[b.index]
		if !mayBeTakenOver && !forked {
			continue
		}
		if err == nil && !r.SetAside && !c.leaving && !c.damaged && !c.in(b).damaged {
			t.site.afterwards = append(t.site.afterwards, func() {
				if c.gone {
					c.fenced = true
					t.checkClaim("following without --set-aside", c, b)
				}
			})
		}
		c.leaving = true
	}
}

func (t simTurn) handOver() {
	r := api.HandOverSite{Force: t.chance(0.9), TimeoutSeconds: 10}
	if t.hasMirror() && t.othersAre(func(o simTurn) bool { return o.site.state.Standby.URL == t.mirror().URL }) != t.chance(0.1) {
		r.To = t.mirror().Name
	}
	begins, copies := t.publishes(), t.site.copies
	result, err := t.api.HandOverSite(t.ctx, r)
	if t.did(err, r); begins {
		t.checkLeftOut(nil, result.Warnings, err)
	}
	staying := Those(copies, func(c *modelCopy) bool { return !c.leaving && c.listed.UnfinishedImport == nil })
	for _, c := range staying {
		c.leaving = true
	}
	t.site.afterwards = append(t.site.afterwards, func() {
		to := t.bucketAt(t.site.state.Standby.URL)
		if begins && !t.publishes() {
			to.handovers = append(Either(to.rolledBack, to.handovers, nil), &modelHandover{t.site, t.site.state.Level, staying, copies})
		}
		for _, c := range staying {
			if c.leaving = false; c.gone && !c.lossAccepted {
				t.checkClaim("a handover", c, to)
			}
		}
	})
}

func (t simTurn) promote() {
	role := t.site.state.Standby
	b := t.bucketAt(cmp.Or(role.Home, role.URL))
	arrivals, result, err := t.takeOver(b, api.PromoteSite{Force: t.chance(0.6)})
	if err != nil || role.Role == catalog.Publishing {
		return
	}
	if result.Lossless {
		t.checkLossless(b, arrivals, result)
	} else if role.Role == catalog.Following {
		t.checkNamed(b, arrivals, result)
	}
}

// takeOver runs a promotion or a rebuild.
func (t simTurn) takeOver(b *modelBucket, r api.PromoteSite) (arrivals []*modelArrival, _ api.Promoted, _ error) {
	for _, v := range t.absentVolumes() {
		a := t.expectFrom(b, v)
		a.purging = r.Rebuild != nil && v.imported != nil && v.in(b).floor == nil // it may come as an interrupted import
		arrivals = append(arrivals, a)
	}
	result, err := t.api.PromoteSite(t.ctx, r)
	t.did(err, b.name, r, result)
	t.site.promoted = time.Now()
	for _, a := range arrivals {
		i := slices.IndexFunc(result.Volumes, func(v api.PromotedVolume) bool { return v.UUID == a.id })
		a.announced = i >= 0 && result.Volumes[i].Error == ""
		if i >= 0 || err != nil && !WasRefused(err) {
			a.fenceOthers(t.site, b)
			t.inheritTrash(a, b, result.HandedOver, err)
		}
	}
	return arrivals, result, err
}

// inheritTrash lets the purge of a volume go on if the volume was handed over while in the trash.
// A held volume waits for the end of its holds. After any other promotion, a purge needs a confirmation.
func (t simTurn) inheritTrash(a *modelArrival, in *modelBucket, handedOver bool, err error) {
	handovers := slices.Concat(t.buckets[0].handovers, t.buckets[1].handovers)
	for _, h := range handovers {
		c := (&modelSite{copies: h.listed}).copyOf(a.id)
		bringsHolds := h.level >= 5 && (handedOver || err != nil)
		if c == nil || c.purgeAt.IsZero() || c.held() && !bringsHolds {
			continue
		}
		a.purgeAt = c.purgeAt
		if certain := handedOver && len(handovers) == 1 && len(in.handovers) == 1 && !in.rolledBack; certain {
			a.protected = c.protected
			a.retained = Those(c.retained, func(x *modelSnapshot) bool { return slices.Contains(a.kept, x) })
		}
	}
	// It may be purged before the site lists it again.
	if !a.purgeAt.IsZero() {
		t.site.afterwards = append(t.site.afterwards, func() {
			if a.site == nil && a.mayPurge() {
				a.site, a.copies = t.site, append(a.copies, &a.modelCopy)
				a.takeOver(in)
				a.unlist()
				t.site.arrivals = except(t.site.arrivals, a)
			}
		})
	}
}

// checkLossless checks "nothing is lost": the site has all that the other one had at its handover.
func (t simTurn) checkLossless(b *modelBucket, arrivals []*modelArrival, result api.Promoted) {
	if len(b.handovers) == 0 {
		t.failf(`"nothing is lost" was untrue: no site has handed over in %s`, b.name)
	} else if len(b.handovers) > 1 {
		return // a rollback may have made an earlier handover the last
	}
	h := b.handovers[0]
	for _, a := range arrivals {
		for _, was := range h.copies {
			if was.modelVolume == a.modelVolume && !was.purging {
				a.content, a.kept, a.modelHolds, a.announced = was.content, was.kept, was.modelHolds, true
				if !a.lossAccepted {
					a.site = t.site
					t.checkClaim(`"nothing is lost"`, &a.modelCopy, b)
					a.site = nil
				}
			}
		}
	}
	// Format level 4 publishes no LUN histories, and the operator follows the warning.
	if h.level >= 5 || !strings.Contains(strings.Join(result.Warnings, "\n"), "log all hosts out") {
		t.moveSessions(h.from)
	}
}

// checkNamed checks that a promotion after a disaster names each volume of the former site that it
// leaves out although the bucket has it, or that it serves with writes from elsewhere.
func (t simTurn) checkNamed(b *modelBucket, arrivals []*modelArrival, result api.Promoted) {
	said := strings.Join(result.Warnings, "\n")
	if strings.Contains(said, ", ...)") { // a warning lists three volumes, and refers to the problem
		health, _ := t.api.Health(t.ctx)
		for _, p := range health.Problems {
			said += Either(p.Code == api.ProblemWritesLost, strings.Join(p.Volumes, " "), "")
		}
	}
	for _, v := range result.Volumes {
		said += Either(v.Error != "", v.UUID, "")
	}
	for _, a := range arrivals {
		was := a.published
		if own := a.in(b).owner; own != nil && own.publishedIn[b.index] && !was.publishedIn[b.index] { // both sites of a fork publish
			was = own
		}
		if result.HandedOver && len(b.handovers) == 1 { // a later site may publish in the other bucket
			was = cmp.Or((&modelSite{copies: b.handovers[0].copies}).copyOf(a.id), was)
		}
		if was == nil || was.leaving || was.mayPurge() || a.in(b).floor == nil || a.mayBePurged(b) {
			continue
		}
		t.counts["check: a promotion names what differs"]++
		if strings.Contains(said, a.name) || strings.Contains(said, a.id) {
			continue
		}
		deleters := a.possibleOwners(b)
		if record, _ := volumelog.ReadDeletion(t.ctx, b.shared.Raw(), uuid.MustParse(a.id)); record != nil && was.bucket != b {
			deleters = a.copies // a mirror may have a deletion, and not yet the restore that followed
		}
		deletedThere := slices.ContainsFunc(deleters, func(c *modelCopy) bool { return c.leaving })
		cutOff := slices.Contains(t.site.outages, b) || t.site.faulty != nil
		blind := cutOff && strings.Contains(said, "cannot search the bucket")
		elsewhere := was.bucket != b && strings.Contains(said, "in other buckets, which a promotion leaves out")
		if !a.announced && !deletedThere && !blind && !elsewhere && was == a.copies[len(a.copies)-1] {
			t.failf("the promotion has left out %s, which bucket %s has, and does not name it", a.name, b.name)
		}
		if a.announced && !b.rolledBack && !slices.ContainsFunc(a.since(a.in(b).floor...), was.content.has) {
			t.failf("the promotion serves %s as %v, which %s never held, and does not name it", a.name, a.in(b).floor, was)
		}
	}
}
