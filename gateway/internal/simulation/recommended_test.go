package simulation

import (
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// shortHistory stands for the production guide's day, so that a seed sees its history expire.
const shortHistory = time.Minute

// buildRecommended sets up the production guide's site: three nodes with the settings of "isergate init",
// encryption, a deletion delay, a schedule with history, and a mirror. One in three has a witness.
func (s *simulation) buildRecommended() {
	s.masterKeys = []volumelog.MasterKey{{1}}
	home, grace, witness := s.buckets[0], oneOf(s, time.Second, 20*time.Second), s.chance(1.0/3)
	s.tracef("site a: the recommended cluster, gc.grace %s, witness: %t", grace, witness)
	site := &modelSite{configured: home, WorldSite: s.world.NewSite("a", SiteOptions{
		Bucket: home.shared, Nodes: 3, Keys: s.keyFile(), Init: true, Configure: func(c *config.Config) {
			c.GC.Grace, c.DeletionDelay, c.Cluster.Witness = grace, theftDelay, witness && c.Name == "a3"
			c.Encryption.Default = true
		},
	})}
	s.sites = []*modelSite{site}
	simTurn{simulation: s, site: site}.perform("set up", func(t simTurn) {
		NoError(t.t, ErrorOf(t.api.CreateSchedule(t.ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{
			Name: "auto", Select: &api.VolumeSelection{}, KeepHourly: 48, KeepDaily: 14, HistorySeconds: shortHistory.Seconds(),
		}})))
		mirror := api.AddMirror{Name: "offsite", Source: home.url, URL: t.otherBucket(home).url}
		mirror.DeleteAfterSeconds = new(t.delay().Seconds())
		NoError(t.t, ErrorOf(t.api.AddMirror(t.ctx, mirror)))
	})
	s.watchesAlarms = true
	s.observe(site)
}

// keepsMirror reports whether the recommended site still has its bucket and mirror after an action.
func keepsMirror(a simAction) bool {
	return !slices.Contains([]string{"addMirror", "removeMirror", "switchToMirror", "repointBucket"}, a.name)
}

// writeDuringOutage is the recommended site's last fault. No restart or command follows it, so only a
// retry can bring these writes to the bucket and the mirror.
func (s *simulation) writeDuringOutage() {
	t, b := simTurn{simulation: s, site: s.sites[0]}, s.buckets[s.seed/2%2]
	s.tracef("a: a last outage of %s", b.name)
	t.site.outages = append(t.site.outages, b)
	t.site.Link(b.shared).Cut("")
	for _, t.c = range t.liveCopies() {
		t.perform("write", simTurn.write)
		s.observe(t.site)
	}
	time.Sleep(20 * time.Second) // longer than the retries within one request
}
