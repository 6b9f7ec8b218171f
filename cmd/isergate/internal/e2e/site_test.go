package e2e

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator/oracle"
	"github.com/isergate/isergate/objectstore/s3test"
)

// siteTimers make the work of a day or a week happen several times in the run.
const siteTimers = " --read-cache 128MiB --set gc.grace=1min --set scrub.interval=10min --set scrub.read_period=2h --set scrub.recovery_interval=10min"

// outageProblems includes those that open while requests to a silent store have not yet timed out.
var outageProblems = []api.ProblemCode{api.ProblemBucketUnreachable, api.ProblemUploadsBehind, api.ProblemRecoveryPointMissed}

// runningSite is the site of the production guide, with its hosts at work.
type runningSite struct {
	*guideSite
	*siteWatch
	t      *testing.T
	hosts  []*siteHost
	guests []*siteGuest
	syncs  syncDelay // of the cluster's nodes
}

// The reference site runs for 25 minutes, through one fault after another. docs/develop/testing.md
// describes the run and has its results.
func TestReferenceSiteRuns(t *testing.T) {
	testtier.Soak.Only(t)
	s := setUpSite(t)
	slow, dying, files := s.hosts[1], s.hosts[2], s.hosts[3]
	var load siteLoad
	for _, h := range s.hosts {
		load.start(t, h, s.siteWatch)
	}
	defer load.stop()

	s.begin()
	s.waitUntil(time.Minute)
	s.during("guests start on a cold cache", nil, s.startGuestsCold)
	s.waitUntil(2 * time.Minute)
	s.during("a host becomes slow", nil, func() {
		slow.link.throttle()
		s.waitUntil(3 * time.Minute)
	})
	s.during("a full backup runs", nil, func() { s.backUp(files) })
	s.waitUntil(4 * time.Minute)
	s.during("a host dies", nil, func() {
		dying.link.cut()
		s.await("the dead host has no session", func() bool { return s.sessionsOf(dying) == 0 })
		for _, d := range dying.disks {
			s.must(d.history.Crash())
		}
	})

	s.waitUntil(max(8*time.Minute, s.elapsed()+time.Minute))
	before := s.usageOfLast(3 * time.Minute)
	s.during("a node is replaced", []api.ProblemCode{api.ProblemNodeDown, api.ProblemTooFewCopies}, func() {
		s.kill("gw2")
		s.nodes = slices.Delete(s.nodes, 1, 2)
		s.awaitProblem(api.ProblemNodeDown)
		s.step("guests start again", func() { s.restartGuests("after the failover", "gw1", "gw3") })
		s.syncs.cover(s.t, func() { s.runSection(manualSection(t, clusteringPage, replaceSection)) })
		s.nodes = slices.Insert(s.nodes, 1, s.node("spare"))
	})
	s.waitUntil(12 * time.Minute)
	s.during("the bucket is away", outageProblems, func() {
		s.must(s.store.Suspend())
		defer func() { s.must(s.store.Resume()) }()
		s.waitUntil(s.elapsed() + time.Minute)
		s.awaitProblem(api.ProblemBucketUnreachable)
	})
	s.waitUntil(15 * time.Minute)
	s.during("an incremental backup runs", nil, func() { s.backUp(files) })
	s.waitUntil(16 * time.Minute)
	s.during("all disks sync slowly", slowDiskProblems, func() { s.slowDownSyncs(time.Minute) })

	s.waitUntil(max(21*time.Minute, s.elapsed()+3*time.Minute))
	after := s.usageOfLast(3 * time.Minute)
	s.waitUntil(s.elapsed() + 4*time.Minute)
	s.checkUsage(before, after, s.usageOfLast(3*time.Minute))
	load.stop()
	s.end()
	wantChecked(t, load.writes.Load())
	t.Logf("campaign: %s\n%s", load.summary(), s.report())
	s.step("background work", s.checkWork)
	s.checkData(files)
}

// step runs a part of the test as a subtest, so that the run continues after a fatal error in it.
func (s *runningSite) step(name string, part func()) {
	reportTo := func(t *testing.T) {
		s.t, s.guideSite.t = t, t
		for _, g := range s.nodes {
			g.t = t
		}
	}
	defer reportTo(s.t)
	s.t.Run(name, func(t *testing.T) {
		reportTo(t)
		part()
	})
}

// during runs a fault as a step, in a phase of its own.
func (s *runningSite) during(name string, allowed []api.ProblemCode, fault func()) {
	s.runPhase(name, allowed, func() { s.step(name, fault) })
}

// setUpSite follows the guide, and adds the mirror and the other hosts and disks.
func setUpSite(t *testing.T) *runningSite {
	watch := newSiteWatch(t)
	s := &runningSite{guideSite: newGuideSite(t, watch.webhook), siteWatch: watch, t: t}
	s.nodes = []*gatewayProcess{s.node("gw1"), s.node("gw2"), s.node("gw3")}
	s.syncs.cover(t, func() {
		s.runSection(strings.Replace(manualSection(t, guidePage, "Install the nodes"), "--deletion-delay 7d", "--deletion-delay 7d"+siteTimers, 1))
	})
	s.runSection(manualSection(t, guidePage, "Mount the first disk"))
	s.runSection(strings.Replace(manualSection(t, guidePage, "Keep history"), "--history 24h --keep-hourly 48 --keep-daily 14", "--history 5min --every 5min --keep 2", 1))

	offsite := s3test.New(t, s3test.Versitygw)
	s.must(offsite.CreateBucket(t.Context(), "offsite"))
	s.must(os.WriteFile(s.dir+"/gw1/offsite.env", fmt.Appendf(nil, "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", offsite.AccessKey, offsite.SecretKey), 0o600))
	add := strings.NewReplacer("URL", "'"+offsite.URL("offsite", "site1")+"'", "FILE", "offsite.env --delete-after 3min")
	s.run("gw1", add.Replace(quotedCommand(t, guidePage, "Add a second bucket and site", "isergate mirror add")))

	// The guests come first, so that the hosts' disks displace them from the journals and caches.
	s.guests = []*siteGuest{s.importGuest("debian-boot", 1), s.importGuest("postgresql-recovery", 2)}
	s.hosts = createHosts(t, s.nodes, s.portals("gw1", "gw2", "gw3"))
	s.run("gw1", quotedCommand(t, guidePage, "Add a second bucket and site", "isergate mirror wait"))
	return s
}

// backUp runs the manual's nightly script for each disk of a host.
func (s *runningSite) backUp(h *siteHost) {
	for _, d := range h.disks {
		s.run("gw3", fmt.Sprintf("mkdir -p %[1]s; set -- %[1]s %[1]s\n%s", d.Volume, backupRecipe(s.t, "flock")))
	}
}

func (s *runningSite) sessionsOf(h *siteHost) (n int) {
	var sessions []api.Session
	s.nodes[0].json(&sessions, "session", "list", "--local=false")
	for _, session := range sessions {
		if session.Initiator == h.initiator {
			n++
		}
	}
	return n
}

// checkWork requires that the background work has run beside the faults.
func (s *runningSite) checkWork() {
	var metrics string
	for _, g := range s.nodes {
		_, text := g.callAPI("GET", "/metrics", "")
		metrics += text
	}
	for series, least := range map[string]int{ // a new owner counts from zero, and recovery checks are paced
		`deleted_bytes_total{`: 50, `scrub_timestamp_seconds{`: 50,
		`last_restorable_timestamp_seconds{mirror=""`: 1, `last_restorable_timestamp_seconds{mirror="offsite"`: 1,
	} {
		positive := regexp.MustCompile(`(?m)^isergate_volume_` + regexp.QuoteMeta(series) + `.*\} [1-9]`)
		if n := len(positive.FindAllString(metrics, -1)); n < least {
			s.t.Errorf("only %d volumes match %s", n, positive)
		}
	}
}

// checkData compares every copy of the disks with what the hosts have written: the backups, the
// running site, and a site that is rebuilt from the bucket.
func (s *runningSite) checkData(backedUp *siteHost) {
	s.step("backups", func() {
		s.backUp(backedUp)
		for _, d := range backedUp.disks {
			s.run("gw3", fmt.Sprintf(`qemu-img convert -O raw "%[1]s/$(cat %[1]s/latest).qcow2" backup.raw`, d.Volume))
			d.verifyImage(s.t, s.dir+"/gw3/backup.raw")
		}
	})
	s.step("running site", func() { s.verifyDisks(s.portals("gw1", "gw2", "gw3")) })
	for _, check := range []string{"mirror wait offsite --verify", "recovery check", "status --check"} {
		s.step(check, func() { s.run("gw1", "isergate "+check) })
	}
	s.step("drill", func() {
		mentions(s.t, s.runSection(manualSection(s.t, disasterPage, drillSection)), "The drill has passed")
	})
	s.rebuild()
	s.step("rebuilt guests", func() { s.restartGuests("after the rebuild", "dr") })
	s.step("rebuilt site", func() { s.verifyDisks(s.portals("dr")) })
}

func (s *runningSite) verifyDisks(portals []string) {
	for _, h := range s.hosts {
		for _, d := range h.disks {
			judge(s.t, d.multipath(d.options(h), portals), d.history, oracle.KeepAcked)
		}
	}
}
