package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
)

// A sites fixture holds an active site of the third release and its standby. Both were killed, the
// active site with dirty data. The archive has:
//
//	data, standby   the two data directories
//	bucket, mirror  the buckets; the mirror has pending deletions and a pending purge
//	keys            the master key
//	facts           a siteFacts
//
// It does not age: a history expires only while its volume is served, and the deleted volumes stay
// because of their holds.
const fixtureMirror = "file:///proc/self/cwd/mirror"

// siteFacts is what the release has said about the active site.
type siteFacts struct {
	Description []string
	Past        time.Time // when db had the content of sitesPast
	Attachment  api.Attachment
	Purged      string   // the UUID of that volume
	Garbage     []string // files of volume "churn" that only the mirror still has
}

const sitesPast = `
	mirror add offsite ` + fixtureMirror + ` --delete-after 3650d
	standby publish
	volume create db --size 1MiB --encrypt
	volume set db --history 30d
	write db 1 0 64
	volume wait db --level object`

const sitesUploaded = `
	write db 2 8 16
	snapshot create db one --wait
	snapshot label db@one app=ledger
	write db 0 32 16
	volume clone db live
	write live 3 4 8
	volume set db --protect
	token create driver --role operator --prefix k- --quota 1GiB

	volume create churn --size 1MiB
	write churn 4 0 64
	volume create purged --size 1MiB
	write purged 5 0 8
	mirror wait offsite
	write churn 6 0 64
	volume gc churn --wait --grace 0`

// sitesDeleted fills the volumes that are in the trash, past their delay.
const sitesDeleted = `
	volume create protected --size 1MiB
	write protected 7 0 8
	volume create retained --size 1MiB --encrypt
	write retained 8 0 8
	snapshot create retained kept --retain --wait
	write retained 9 4 8`

const sitesDirty = `
	write live 20 6 4
	write churn 21 60 8`

// sitesContent returns the live volumes and snapshots in the buckets, and in the active site's journal.
func sitesContent() (uploaded, dirty family) {
	uploaded = family{}.build(nil, sitesPast+sitesUploaded)
	delete(uploaded, "purged")
	return uploaded, uploaded.build(nil, sitesDirty)
}

// sites are two gateways that share the buckets in the directory of the first.
type sites struct {
	siteFacts
	t               *testing.T
	active, standby *gatewayProcess
}

func newSites(t *testing.T, active *gatewayProcess) *sites {
	standby := newFixtureGateway(t).configure("encryption: {key_file: " + active.dir + "/keys}")
	standby.within = active.within
	active.args, standby.args = append(active.args, "--name", "a"), append(standby.args, "--name", "b")
	return &sites{t: t, active: active.withKeyFile(), standby: standby}
}

// objectFiles lists the files of a volume's log in one of the two buckets.
func (s *sites) objectFiles(bucket, volume string) []string {
	return strings.Fields(must(s.t, "find", filepath.Join(s.active.dir, bucket), "-type", "f", "-path", "*/"+volume+"/log/*", "-printf", "%P\n"))
}

func recordSites(t *testing.T, archive string, clustered bool) {
	s := newSites(t, newFixtureGateway(t))
	g := s.active
	key, _ := newMasterKey(t)
	g.putFile("keys", key)
	for _, g := range []*gatewayProcess{g, s.standby} {
		if g.start(); clustered {
			g.run("cluster", "init")
		}
	}
	family{}.build(g, sitesPast)
	s.Past = time.Now().UTC()
	family{}.build(g, sitesUploaded+sitesDeleted)
	s.Purged = g.show("purged").UUID
	protected, churn := g.show("protected").UUID, g.show("churn").UUID
	g.run("volume", "delete", "purged", "--purge")
	g.run("volume", "delete", "retained", "--purge-after", "1s")
	g.run("volume", "delete", "protected", "--purge-after", "3s")
	g.run("volume", "set", protected, "--protect")
	g.json(&s.Attachment, "volume", "attach", "db", hypervisor, "--exclusive")
	g.run("drain")
	g.run("mirror", "wait", "offsite")
	s.Description = g.describe()
	live := s.objectFiles("bucket", churn)
	s.Garbage = slices.DeleteFunc(s.objectFiles("mirror", churn), func(name string) bool { return slices.Contains(live, name) })
	if len(s.Garbage) == 0 {
		t.Fatal("the mirror has no pending deletion")
	}
	time.Sleep(5 * time.Second) // the delays end, and the configuration is published
	s.standby.run("standby", "follow", fixtureBucket)
	s.standby.run("standby", "status", "--wait=60s")
	s.standby.kill()

	must(t, "mv", g.dir+"/bucket", g.dir+"/away")
	must(t, "mv", g.dir+"/mirror", g.dir+"/mirror-away")
	family{}.build(g, sitesDirty)
	g.kill()
	must(t, "mv", "-T", g.dir+"/away", g.dir+"/bucket")
	must(t, "mv", "-T", g.dir+"/mirror-away", g.dir+"/mirror")
	must(t, "mv", s.standby.data(), g.dir+"/standby")
	facts, err := json.Marshal(s.siteFacts)
	if err != nil {
		t.Fatal(err)
	}
	g.putFile("facts", string(facts))
	g.pack(archive, "--exclude=last-path", "--exclude=reserve", "data", "standby", "bucket", "mirror", "keys", "facts")
}

func unpackSites(t *testing.T, kind string) *sites {
	s := newSites(t, unpackFixture(t, baseline.Third.Path(kind+".tar.xz")))
	must(t, "mv", s.active.dir+"/standby", s.standby.data())
	if err := json.Unmarshal([]byte(fileText(t, s.active.dir+"/facts")), &s.siteFacts); err != nil {
		t.Fatal(err)
	}
	return s
}

// wantServed compares a site with the release's description. It reads every live volume and
// snapshot, a past state, and the attached LUN.
func (s *sites) wantServed(g *gatewayProcess, when string, f family) {
	t := s.t
	t.Helper()
	current := g.describe()
	for _, line := range s.Description {
		if !slices.Contains(current, line) {
			t.Fatalf("%s: lost %q\n%s", when, line, strings.Join(current, "\n"))
		}
	}
	g.wantImages(when, f)
	var one api.Snapshot
	g.get(&one, "/v1/volumes/db/snapshots/one")
	if v := g.show("db"); !v.Protected || v.History.Seconds != 30*24*3600 || !strings.Contains(fmt.Sprint(one.Labels), "ledger") {
		t.Errorf("%s: protection, history or labels are lost: %+v\n%+v", when, v, one)
	}
	g.run("volume", "clone", "db", "past", "--at", s.Past.Format(time.RFC3339Nano))
	g.wantImages(when, family{"past": family{}.build(nil, sitesPast)["db"]})
	g.run("volume", "delete", "past", "--purge")
	wantWords(t, g.run("volume", "list", "--deleted"), "protected", "retained")

	g.fails(exitFailed, hypervisor, "volume", "attach", "db", fixtureHolder) // it is exclusive
	a, got := s.Attachment, make([]byte, familySize)
	o := g.options(overTCP, hypervisor, a.Target)
	o.CHAP = &initiator.CHAP{User: a.CHAP.User, Secret: a.CHAP.Secret}
	g.until("the attached host reads", func() error {
		session, err := initiator.Dial(t.Context(), o)
		if err != nil {
			return err
		}
		defer session.Kill()
		l, err := session.OpenLUN(t.Context(), a.LUN)
		if err != nil {
			return err
		}
		return l.Read(t.Context(), 0, got)
	})
	if !bytes.Equal(got, f.image("db")) {
		t.Errorf("%s: the attached LUN differs", when)
	}
	g.awaitSessions(0)
}

// wantUndeleted takes the held volumes out of the trash, and reads them.
func (g *gatewayProcess) wantUndeleted() {
	g.t.Helper()
	g.run("volume", "undelete", "protected")
	g.run("volume", "undelete", "retained")
	g.wantImages("undeleted", family{}.build(nil, sitesDeleted))
	if kept := g.snapshots("retained"); len(kept) != 1 || !kept[0].Retain {
		g.t.Errorf("the snapshot is no longer retained: %+v", kept)
	}
}

func (g *gatewayProcess) finalizeAndCrash() {
	g.t.Helper()
	g.run("upgrade", "finalize")
	g.kill()
	g.lose("readcache")
	g.start()
}

// The active site, mirror and standby of the third release keep all their data and settings, before
// and after the upgrade is finalized.
func TestCompatStoredSites(t *testing.T) {
	t.Parallel()
	need(t, "xz")
	uploaded, dirty := sitesContent()
	for _, kind := range []string{"standalone", "cluster"} {
		if baseline.Third.Recording() {
			recordSites(t, baseline.Third.Path(kind+".tar.xz"), kind == "cluster")
			continue // the release's own promotion would purge the held volumes
		}
		run := func(name string, test func(*testing.T, *sites)) {
			t.Run(kind+"/"+name, func(t *testing.T) {
				t.Parallel()
				test(t, unpackSites(t, kind))
			})
		}
		run("mirror alone", func(t *testing.T, s *sites) {
			s.active.lose(".")
			must(t, "rm", "-r", s.active.dir+"/bucket")
			s.active.start().run("volume", "restore", "--from", fixtureMirror, "--all")
			var volumes []api.Volume
			s.active.get(&volumes, "/v1/volumes")
			for _, v := range volumes {
				if name, _, deleted := strings.Cut(v.Name, ".deleted-"); deleted {
					s.active.run("volume", "rename", v.Name, name)
				}
			}
			s.active.wantImages("restored", family{}.build(nil, sitesPast+sitesUploaded+sitesDeleted))
		})
		run("active site", func(t *testing.T, s *sites) {
			g := s.active.start()
			s.wantServed(g, "opened", dirty)
			wantWords(t, g.run("token", "list"), "driver", "k-")
			continued := dirty.build(g, "write churn 30 2 4\nmirror wait offsite")
			g.finalizeAndCrash()
			s.wantServed(g, "finalized", continued)

			g.run("mirror", "set", "offsite", "--delete-after", "0")
			g.until("the release's deletions and purge reach the mirror", func() error {
				for _, name := range s.objectFiles("mirror", "*") {
					if slices.Contains(s.Garbage, name) {
						return fmt.Errorf("it has %s", name)
					}
				}
				if status, text := g.callAPI("GET", "/v1/restore?from="+fixtureMirror, ""); status != 200 || strings.Contains(text, s.Purged) {
					return fmt.Errorf("it lists %s", text)
				}
				return nil
			})
			g.run("mirror", "wait", "offsite")
			must(t, "mv", g.dir+"/bucket", g.dir+"/lost")
			g.run("mirror", "switch", "offsite")
			g.kill()
			g.lose("readcache")
			s.wantServed(g.start(), "switched to the mirror", continued)
			g.wantUndeleted()
		})
		for _, finalized := range []bool{false, true} {
			start := func(g *gatewayProcess) *gatewayProcess {
				if g.start().describe(); finalized {
					g.run("upgrade", "finalize")
				}
				return g
			}
			run(fmt.Sprint("promotion/finalized=", finalized), func(_ *testing.T, s *sites) {
				start(s.standby).run("standby", "promote")
				s.wantServed(s.standby, "promoted", uploaded)
				s.standby.finalizeAndCrash()
				s.wantServed(s.standby, "restarted", uploaded)
				s.standby.wantUndeleted()
			})
			run(fmt.Sprint("switch-over/finalized=", finalized), func(_ *testing.T, s *sites) {
				start(s.standby)
				start(s.active).run("standby", "handover")
				s.standby.run("standby", "promote")
				s.wantServed(s.standby, "switched over", dirty)
				s.standby.wantUndeleted()
			})
		}
	}
}
