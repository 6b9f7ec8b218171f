package simulation

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// modelArrival is a volume that a command may add to a site, even if the command fails.
type modelArrival struct {
	modelCopy
	announced bool // the command has succeeded
}

// expectNew notes a command that creates a volume.
func (t simTurn) expectNew(name string, protected bool, content modelImages, err error) {
	v := &modelVolume{name: name, created: time.Now(), states: content, next: map[modelImage]modelImages{}}
	a := &modelArrival{modelCopy{modelVolume: v, content: content, purging: err != nil}, err == nil}
	if a.protected = protected && err == nil; t.c != nil {
		v.parent, a.damaged = t.c.modelVolume, t.c.damaged
	}
	t.site.arrivals = append(t.site.arrivals, a)
}

// expectFrom notes, before a restore or promotion, what it must bring of a volume.
func (t simTurn) expectFrom(b *modelBucket, v *modelVolume) *modelArrival {
	trial, stored := t.checkStored(v, b), v.in(b)
	a := &modelArrival{modelCopy: modelCopy{modelVolume: v, content: v.states, unread: true}}
	if stored.floor != nil {
		a.content, a.kept = v.since(stored.floor...), stored.snapshots
	}
	if !stored.damaged && v.inheritsFromRivalsIn(b) {
		stored.damaged, stored.rolledBack = true, true
	}
	a.damaged = stored.damaged || trial.err != nil && v.everDamaged()
	t.site.arrivals = append(Those(t.site.arrivals, func(x *modelArrival) bool { return x.modelVolume != v }), a)
	return a
}

func (v *modelVolume) everDamaged() bool {
	return slices.ContainsFunc(v.copies, func(c *modelCopy) bool { return c.damaged })
}

// inheritsFromRivalsIn reports whether two sites still upload an ancestor to b, because a rollback has
// erased its restore there. The one that wins discards the other's snapshots, and their clones' pins.
func (v *modelVolume) inheritsFromRivalsIn(b *modelBucket) bool {
	survivors := v.in(b).survivors
	return slices.ContainsFunc(survivors, func(c *modelCopy) bool {
		isRival := func(other *modelCopy) bool { return other.modelVolume == c.modelVolume && other.site != c.site }
		return c.modelVolume != v && c.bucket == b && slices.ContainsFunc(survivors, isRival)
	})
}

// persist repeats a request while a site may be starting or failing over.
func (s *simulation) persist(site *modelSite, limit time.Duration, request func(context.Context, *api.Client) error) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), limit+3*time.Second)
	defer cancel()
	for pause, end := 100*time.Millisecond, time.Now().Add(limit); ; pause = min(2*pause, 2*time.Second) {
		if err := request(ctx, s.client(site)); err == nil || !time.Now().Before(end) {
			return err
		}
		time.Sleep(pause)
	}
}

// observe checks that a command explains each volume that has appeared at a site, or disappeared.
func (s *simulation) observe(site *modelSite) {
	if site.down {
		return
	}
	var volumes []api.Volume
	if err := s.persist(site, time.Minute, func(ctx context.Context, c *api.Client) (err error) {
		if volumes, err = c.ListVolumes(ctx, api.VolumeFilter{Deleted: api.DeletedInclude}); err == nil && c.Stale() {
			return errors.New("no quorum")
		} else if err == nil {
			site.state = site.catalogOf(c)
		}
		return err
	}); err != nil {
		s.failf("site %s does not list its volumes: %v", site.Name, err)
	}
	for _, c := range site.copies {
		if !slices.ContainsFunc(volumes, func(v api.Volume) bool { return v.UUID == c.id }) {
			unexplained := !c.leaving && !c.mayPurge()
			if unexplained && site.state.Standby.Role != catalog.HandingOver {
				s.failf("%s has disappeared, although it was live or held", c)
			}
			s.tracef("  %s is gone", c)
			if c.unlist(); unexplained && !c.lossAccepted { // a release can commit after its handover has timed out
				s.checkClaim("a handover", c, s.bucketAt(site.state.Standby.URL))
			}
		}
	}
	for _, listed := range volumes {
		c := site.copyOf(listed.UUID)
		if c == nil {
			c = s.adopt(site, listed)
		}
		if listed.State == "importing" && c != c.copies[0] && c.copies[0].listed.UnfinishedImport != nil {
			c.leaving = true // a restore of half an image is as unusable as the original
		}
		c.replicated = c.replicated || len(Those(listed.Replicas, func(r api.Replica) bool { return r.InSync })) > 1
		if c.listed = listed; c.bucket != s.bucketAt(listed.Bucket) {
			if moved := c.bucket != nil; moved && c.hasIntruder(s.bucketAt(listed.Bucket)) {
				c.fenced = true
			}
			c.takeOver(s.bucketAt(listed.Bucket))
			s.exposeClones(c.modelVolume, c.bucket)
			if c.in(c.bucket).damaged = c.damaged; !c.damaged {
				c.in(c.bucket).survivors = nil
			}
			s.tracef("  %s is in %s", c, c.bucket.name)
		}
		if (simTurn{site: site}).publishes() {
			s.notePublished(c)
		}
		if c.protected && !listed.Protected {
			s.failf("%s has lost its protection", c)
		}
	}
	s.spreadFences()
	for _, a := range site.arrivals {
		if a.announced && !a.mayPurge() {
			s.failf("site %s does not list %s, although the command has succeeded", site.Name, a.name)
		}
	}
	s.checkAlarms(site)
}

func (s *simulation) notePublished(c *modelCopy) {
	if slices.Index(c.copies, c) > slices.Index(c.copies, c.published) {
		c.published = c
	}
	c.publishedIn[c.bucket.index] = true
	for _, m := range c.site.state.Mirrors {
		if !m.Switched && m.Source == c.bucket.url {
			c.publishedIn[s.bucketAt(m.URL).index] = true
		}
	}
}

// spreadFences notes that a mirror copies a takeover too, and so fences an earlier owner in its bucket.
func (s *simulation) spreadFences() {
	for _, site := range s.sites {
		for _, m := range site.state.Mirrors {
			for _, other := range except(s.sites, site) {
				for _, c := range other.copies {
					c.fenced = c.fenced || !m.Switched && c.bucket.url == m.URL && c.contested[s.bucketAt(m.Source).index]
				}
			}
		}
	}
}

func (s *simulation) adopt(site *modelSite, listed api.Volume) *modelCopy {
	i := slices.IndexFunc(site.arrivals, func(a *modelArrival) bool { return a.id == listed.UUID || a.id == "" && a.name == listed.Name })
	if i < 0 {
		return s.adoptLeftover(site, listed)
	}
	c := &site.arrivals[i].modelCopy
	site.arrivals = slices.Delete(site.arrivals, i, i+1)
	if c.id == "" {
		c.id, s.volumes = listed.UUID, append(s.volumes, c.modelVolume)
		s.tracef("  %s is %s", c.name, c.id)
	}
	c.kept = Those(c.kept, func(x *modelSnapshot) bool { return !x.deleted })
	c.sharesKeys = len(c.copies) > 0 && site.state.RequireLevel6("a restore's own keys") != nil
	c.site, c.copies, site.copies, s.lastVolume = site, append(c.copies, c), append(site.copies, c), c.modelVolume
	return c
}

// adoptLeftover accepts a volume whose creation has failed at another site, after it reached the bucket.
func (s *simulation) adoptLeftover(site *modelSite, listed api.Volume) *modelCopy {
	for _, other := range s.sites {
		for _, a := range other.arrivals {
			if a.id == "" && a.name == listed.Name {
				site.arrivals = append(site.arrivals, new(*a))
				return s.adopt(site, listed)
			}
		}
	}
	s.failf("site %s lists %s, which no command has put there", site.Name, listed.Name)
	return nil
}

func (site *modelSite) copyOf(id string) *modelCopy {
	if i := slices.IndexFunc(site.copies, func(c *modelCopy) bool { return c.id == id }); i >= 0 {
		return site.copies[i]
	}
	return nil
}

func (s *simulation) bucketAt(url string) *modelBucket {
	return Either(url == s.buckets[1].url, s.buckets[1], s.buckets[0])
}

func (s *simulation) otherBucket(b *modelBucket) *modelBucket { return s.buckets[1-b.index] }
