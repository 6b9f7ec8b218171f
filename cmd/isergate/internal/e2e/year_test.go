package e2e

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
)

// yearProcedures are the routine jobs of the manual.
var yearProcedures = []yearProcedure{
	{"settings", (*siteYear).changeSettings},
	{"S3 key", (*siteYear).replaceS3Key},
	{"master key", (*siteYear).rotateMasterKey},
	{"backup", (*siteYear).backUp},
	{"growth", (*siteYear).growDisk},
	{"revert", (*siteYear).revertDisk},
	{"import", (*siteYear).importImages},
	{"restart", (*siteYear).restartNodes},
	{"new disk", (*siteYear).replaceDisk},
	{"new node", (*siteYear).replaceNode},
	{"rebuild", (*siteYear).rebuildSite},
}

type yearProcedure struct {
	name string
	run  func(*siteYear)
}

const shortYearSeed = 1

var shortYear = []string{"backup", "settings", "S3 key", "new disk"}

// yearOrder returns the procedures of a seed. An odd seed reverses the order of the seed before it,
// so those two run each procedure before and after each other.
func yearOrder(seed uint64) (order []yearProcedure) {
	if seed == shortYearSeed {
		for _, name := range shortYear {
			order = append(order, yearProcedures[slices.IndexFunc(yearProcedures, func(p yearProcedure) bool { return p.name == name })])
		}
		return order
	}
	for _, i := range rand.New(rand.NewPCG(seed/2, 0)).Perm(len(yearProcedures)) {
		order = append(order, yearProcedures[i])
	}
	if seed%2 == 1 {
		slices.Reverse(order)
	}
	return order
}

// The site of the production guide goes through the manual's procedures while a host verifies its
// disks. docs/develop/testing.md describes the seeds.
func TestFirstYear(t *testing.T) {
	t.Parallel()
	first, last := testtier.Seeds(t, 1, testtier.Long.Pick(testtier.System.Pick(1, 2), 3), 9)
	var passed sync.Map // pairs of names, the earlier procedure first
	if testtier.Long.On() {
		t.Cleanup(func() { checkOrderedPairs(t, &passed) })
	}
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			y, order := newSiteYear(t, seed), yearOrder(seed)
			for _, p := range order {
				y.liveThrough(p)
			}
			y.liveThrough(yearProcedure{"end of the year", (*siteYear).end})
			for i := 0; i < len(order) && !t.Failed(); i++ {
				for _, later := range order[i+1:] {
					passed.Store([2]string{order[i].name, later.name}, true)
				}
			}
		})
	}
}

func checkOrderedPairs(t *testing.T, passed *sync.Map) {
	var missing []string
	for _, a := range yearProcedures {
		for _, b := range yearProcedures {
			if _, ok := passed.Load([2]string{a.name, b.name}); !ok && a.name != b.name {
				missing = append(missing, a.name+" before "+b.name)
			}
		}
	}
	all := len(yearProcedures) * (len(yearProcedures) - 1)
	t.Logf("campaign: %d of %d ordered pairs of procedures have passed", all-len(missing), all)
	if missing != nil {
		t.Errorf("no seed has passed with %s", strings.Join(missing, ", "))
	}
}

var yearNodes = []string{"gw1", "gw2", "gw3"}

// siteYear is the guide's site, and what its operator expects of it.
type siteYear struct {
	*guideSite
	seed  uint64
	whole bool
	rng   *rand.Rand
	host  *yearHost

	settings      map[string]string // the source, nodes and value of each key in "config show"
	webhookToken  string
	authorization atomic.Value // the header of the last message to the webhook
	lastBackup    time.Time
	firstDay      time.Time // a time of the volume's history, at which db held firstContent
	firstContent  []byte
}

// yearLease is long enough for a busy machine, and keeps a failover below the 10 s after which a
// write is aborted.
const yearLease = "7s"

func newSiteYear(t *testing.T, seed uint64) *siteYear {
	y := &siteYear{seed: seed, whole: seed != shortYearSeed, rng: rand.New(rand.NewPCG(seed, 1)), settings: map[string]string{}}
	webhook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		y.authorization.Store(r.Header.Get("Authorization"))
	}))
	t.Cleanup(webhook.Close)
	y.guideSite = newGuideSite(t, webhook.URL)
	y.values["TRANSPORT"] = "iser"
	y.createS3Key("first")
	y.must(y.store.CreateBucket(t.Context(), "offsite"))
	y.node("gw1").putFile("offsite.env", s3KeyText(y.store.AccessKey, y.store.SecretKey))

	began := time.Now()
	if n := y.followGuide(); n != 0 {
		t.Errorf("%d commands of the first set-up have changed nothing", n)
	}
	y.equipClient()
	if y.whole {
		y.checkRepeatedSetUp()
	}
	y.run("gw1", "isergate volume create logs --size 4MiB --host db1")
	y.host = newYearHost(y, "db", "logs")
	y.host.pause("db")
	y.run("gw1", "isergate volume wait db --level object")
	y.await("the schedule has begun the history of db", func() error {
		var timeline api.Timeline
		if y.node("gw1").get(&timeline, "/v1/volumes/db/timeline"); timeline.Window.Start.IsZero() {
			return fmt.Errorf("its window is %+v", timeline.Window)
		}
		return nil
	})
	y.firstDay, y.firstContent = time.Now(), y.host.read("db", 0, yearRegion)
	y.setUpBackups()
	y.checkRecovery() // a fast machine gets here before the site's first record is due
	mentions(t, y.runSection(manualSection(t, disasterPage, drillSection)), "The drill has passed")
	y.awaitHealth()
	t.Logf("set-up: %v", time.Since(began).Round(time.Second))
	return y
}

// followGuide sets the site up with a mirror, and returns how many commands have changed nothing.
func (y *siteYear) followGuide() (unchanged int) {
	flags := "--read-cache 64MiB --set cluster.lease=" + cmp.Or(os.Getenv("ISERGATE_LEASE"), yearLease)
	var out string
	for _, heading := range setUpSections {
		out += y.follow(guidePage, heading, "--read-cache auto", flags)
	}
	out += y.run("gw1", y.addMirror()+"isergate mirror wait offsite")
	if !printedDevice.MatchString(out) {
		y.t.Errorf("the disk's path was not printed:\n%s", out)
	}
	return strings.Count(out, "Nothing was changed.")
}

func (y *siteYear) addMirror() string {
	return y.quoted(guidePage, "Add a second bucket and site", "isergate mirror add", "URL", "'"+y.store.URL("offsite", "site1")+"'", "FILE", "offsite.env")
}

// follow runs a section of the manual after replacing the given pairs of texts. A block that names no
// machine runs on any node.
func (y *siteYear) follow(page, heading string, edits ...string) (out string) {
	y.t.Helper()
	for _, block := range sectionBlocks(y.t, page, heading) {
		if block = strings.NewReplacer(edits...).Replace(block); strings.HasPrefix(block, "# On ") {
			out += y.runSection("\n```sh\n" + block + "```\n")
		} else {
			out += y.run(y.anyNode(), block)
		}
	}
	return out
}

// quoted is quotedCommand with pairs of texts to replace.
func (y *siteYear) quoted(page, heading, prefix string, edits ...string) string {
	y.t.Helper()
	return strings.NewReplacer(edits...).Replace(quotedCommand(y.t, page, heading, prefix))
}

func (y *siteYear) refused(machine, command, why string) {
	y.t.Helper()
	mentions(y.t, y.run(machine, "if "+strings.TrimSpace(command)+"; then exit 1; fi"), why)
}

func (y *siteYear) anyNode() string { return yearNodes[y.rng.IntN(len(yearNodes))] }

// twoNodes returns two different nodes.
func (y *siteYear) twoNodes() (string, string) {
	order := y.rng.Perm(len(yearNodes))
	return yearNodes[order[0]], yearNodes[order[1]]
}

// await waits for a check to succeed.
func (y *siteYear) await(what string, check func() error) {
	y.t.Helper()
	var err error
	if !poll(3*time.Minute, func() bool { err = check(); return err == nil }) {
		y.t.Fatalf("timed out waiting until %s: %v", what, err)
	}
}

// liveThrough runs a procedure under load, and then checks the site's health, settings and data.
func (y *siteYear) liveThrough(p yearProcedure) {
	began, passed := time.Now(), false
	defer func() {
		y.t.Logf("%s: %v, passed: %t", p.name, time.Since(began).Round(time.Second), passed)
	}()
	y.host.resume()
	p.run(y)
	y.host.resume()
	y.awaitHealth()
	y.checkSettings()
	y.host.verify()
	if y.t.Failed() {
		y.t.FailNow()
	}
	passed = true
}

// awaitHealth waits until every node is healthy, with no problem dismissed or silenced.
func (y *siteYear) awaitHealth() {
	for _, name := range yearNodes {
		y.await(name+" is healthy", func() error {
			var health api.Health
			y.node(name).get(&health, "/v1/problems")
			if health.Verdict != api.SeverityOK || len(health.Problems) > 0 || len(health.Silences) > 0 {
				return fmt.Errorf("%+v", health)
			}
			return nil
		})
	}
	y.node(y.anyNode()).run("status", "--wait", "3min", "--check")
}

// checkSettings requires that every node acts on the changed settings, also one that has joined since.
func (y *siteYear) checkSettings() {
	g := y.node(y.anyNode())
	y.await("all nodes have the site's settings", func() error {
		shown := g.run(slices.AppendSeq([]string{"config", "show"}, maps.Keys(y.settings))...)
		for key, want := range y.settings {
			if !strings.Contains(strings.Join(strings.Fields(shown), " ")+" ", " "+key+" "+want+" ") {
				return fmt.Errorf("%s is not %q:\n%s", key, want, shown)
			}
		}
		return nil
	})
	if y.webhookToken == "" {
		return
	}
	for _, name := range yearNodes {
		y.authorization.Store("")
		y.node(name).run("webhook", "test")
		if got := y.authorization.Load(); got != "Bearer "+y.webhookToken {
			y.t.Errorf("the test message of %s has the authorization %q", name, got)
		}
	}
}

// end checks that the site could still be recovered from its backups, its bucket and its mirror.
func (y *siteYear) end() {
	y.t.Logf("campaign: %s", y.host.summary())
	y.run(y.anyNode(), "isergate config unset "+priceKey)
	y.settings[priceKey] = "file all 0" // no node's file has a copy of the site's value
	if !y.whole {
		return
	}
	y.backUp()
	y.host.pause("logs")
	y.run(y.anyNode(), "isergate drain --all; isergate mirror wait offsite --verify")
	y.checkRecovery()
	y.drill()
	y.checkSite(y.anyNode())
}
