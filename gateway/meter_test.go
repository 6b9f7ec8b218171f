package gateway_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"math"
	mathrand "math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/cost"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// bill is what a store charges for.
type bill struct{ puts, gets, egress float64 }

// billingStore keeps a store's own counts. A listing is as large as the XML that S3 sends.
type billingStore struct {
	objectstore.Bucket
	mu   sync.Mutex
	bill bill
}

func (s *billingStore) charge(puts, gets, egress int) bill {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bill = bill{s.bill.puts + float64(puts), s.bill.gets + float64(gets), s.bill.egress + float64(egress)}
	return s.bill
}

func (s *billingStore) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	s.charge(1, 0, 0)
	return s.Bucket.PutIfAbsent(ctx, key, body)
}

func (s *billingStore) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	body, err := s.Bucket.Get(ctx, key, limit)
	s.charge(0, 1, len(body))
	return body, err
}

func (s *billingStore) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	n, err := s.Bucket.GetRange(ctx, key, off, into)
	s.charge(0, 1, n)
	return n, err
}

func (s *billingStore) Head(ctx context.Context, key string) (objectstore.Info, error) {
	s.charge(0, 1, 0)
	return s.Bucket.Head(ctx, key)
}

func (s *billingStore) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	page, err := s.Bucket.List(ctx, prefix, after, limit)
	xml := fmt.Appendf(nil, `<?xml version="1.0" encoding="UTF-8"?><ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><Name>bucket</Name><Prefix>%s</Prefix>`+
		`<StartAfter>%s</StartAfter><KeyCount>%d</KeyCount><MaxKeys>%d</MaxKeys><IsTruncated>false</IsTruncated></ListBucketResult>`, prefix, after, len(page), limit)
	for _, o := range page {
		xml = fmt.Appendf(xml, `<Contents><Key>%s</Key><LastModified>2000-01-01T00:00:00.000Z</LastModified><ETag>&quot;%032x&quot;</ETag><Size>%d</Size>`+
			`<StorageClass>STANDARD</StorageClass></Contents>`, o.Key, 0, o.Size)
	}
	s.charge(1, 0, len(xml))
	return page, err
}

// billedSite has encrypted volumes with history, a schedule, a mirror, the scrub and recovery checks,
// all on a scale of minutes.
type billedSite struct {
	*WorldSite
	t       *testing.T
	buckets [2]*SimBucket
	stores  [2]*billingStore
	volumes []uuid.UUID
	random  *mathrand.Rand

	began time.Time // when the warm-up ended, plus the duration of one-time work
	setUp [2]bill   // what the stores have charged outside that time
}

const billedBytes = 1 << 20

func newBilledSite(w *SimWorld, nodes int) *billedSite {
	t, ctx := w.T, w.T.Context()
	s := &billedSite{t: t, random: mathrand.New(mathrand.NewPCG(w.Seed, 0))}
	for i, name := range []string{"first", "far"} {
		s.buckets[i], s.stores[i] = w.NewBucket(name), &billingStore{Bucket: objectstore.NewMem()}
		s.buckets[i].Store = s.stores[i]
	}
	s.WorldSite = w.NewSite("a", SiteOptions{Bucket: s.buckets[0], Nodes: nodes, Keys: []string{strings.Repeat("1", 64)}, Configure: func(c *config.Config) {
		c.Scrub = config.Scrub{Interval: time.Minute, ReadPeriod: 4 * time.Minute, RecoveryInterval: 2 * time.Minute}
		c.GC.Grace, c.Cache.Object = 20*time.Second, units.MiB
	}})
	c := s.Client()
	NoError(t, ErrorOf(c.AddMirror(ctx, api.AddMirror{Name: "far", URL: s.buckets[1].URL, ChangeMirror: api.ChangeMirror{DeleteAfterSeconds: new(60.0)}})))
	for i := range 3 {
		v, err := c.CreateVolume(ctx, api.CreateVolume{Name: fmt.Sprint("v", i), SizeBytes: billedBytes, BlockSize: 4096, Encrypt: true})
		NoError(t, err)
		s.volumes = append(s.volumes, uuid.MustParse(v.UUID))
	}
	spec := api.ScheduleSpec{Name: "auto", Volumes: []string{"v0", "v1", "v2"}, EverySeconds: 60, Keep: 2}
	NoError(t, ErrorOf(c.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: spec})))
	time.Sleep(2 * time.Second)
	for _, id := range s.volumes {
		NoError(t, ErrorOf(c.ChangeVolume(ctx, id.String(), api.ChangeVolume{HistorySeconds: new(60.0)})))
		s.write(id, 0, billedBytes)
	}
	for i, id := range s.volumes { // or the cluster would spread them later
		if nodes > 1 {
			NoError(t, c.MoveVolume(ctx, id.String(), api.MoveVolume{Node: s.Nodes[i].Name}))
		}
	}
	time.Sleep(10 * time.Second)
	s.work(30 * time.Second)
	for _, id := range s.volumes { // the rates of all start again, without the filling
		NoError(t, ErrorOf(c.ChangeVolume(ctx, id.String(), api.ChangeVolume{RecoveryPointSeconds: new(4.0)})))
	}
	s.work(15 * time.Second)
	s.began, s.setUp = time.Now(), s.bills()
	return s
}

func (s *billedSite) bills() [2]bill {
	return [2]bill{s.stores[0].charge(0, 0, 0), s.stores[1].charge(0, 0, 0)}
}

// owner returns the index of the node that serves a volume.
func (s *billedSite) owner(id uuid.UUID) int {
	return slices.IndexFunc(s.Nodes, func(n *SimNode) bool { return n.Running() && n.Gateway().VolumeByID(id).Copy.Assigned() })
}

func (s *billedSite) write(id uuid.UUID, block uint64, bytes int) {
	data := make([]byte, bytes)
	rand.Read(data)
	WriteBlocks(s.t, s.Nodes[s.owner(id)].Gateway().VolumeByID(id).Medium(), block, data)
}

func (s *billedSite) work(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(5 * time.Second) {
		for _, id := range s.volumes {
			s.write(id, s.random.Uint64N(billedBytes/4096-16), 64<<10)
		}
	}
}

// once runs one-time work, and counts what the stores charge meanwhile as such.
func (s *billedSite) once(work func()) {
	before, at := s.bills(), time.Now()
	work()
	s.began = s.began.Add(time.Since(at))
	for i, after := range s.bills() {
		b := &s.setUp[i]
		*b = bill{b.puts + after.puts - before[i].puts, b.gets + after.gets - before[i].gets, b.egress + after.egress - before[i].egress}
	}
}

func (s *billedSite) estimate() (c api.Cost) {
	s.once(func() {
		var err error
		c, err = s.Client().Cost(s.t.Context())
		NoError(s.t, err)
	})
	return c
}

// compare checks an estimate for some buckets against a month at the rates of the stores' own counts.
func (s *billedSite) compare(what string, c api.Cost, percent float64, buckets ...int) {
	s.t.Helper()
	months := float64(30*24*time.Hour) / float64(time.Since(s.began))
	var got, want, off [4]float64
	for _, i := range buckets {
		for _, x := range c.Jobs {
			if x.Bucket == s.buckets[i].URL {
				got = [4]float64{got[0] + float64(x.PutRequests), got[1] + float64(x.GetRequests), got[2] + float64(x.EgressBytes), got[3] + float64(x.StoredBytes)}
			}
		}
		now, once := s.bills()[i], s.setUp[i]
		want = [4]float64{want[0] + (now.puts-once.puts)*months, want[1] + (now.gets-once.gets)*months, want[2] + (now.egress-once.egress)*months, want[3]}
		NoError(s.t, objectsOf(s.t.Context(), s.stores[i].Bucket, func(o objectstore.Info) { want[3] += float64(o.Size) }))
	}
	for i := range off {
		off[i] = 100 * (got[i]/want[i] - 1)
	}
	s.t.Logf("%s, buckets %d: PUTs, GETs, egress and storage are off by %+.1f%%", what, buckets, off)
	if slices.ContainsFunc(off[:], func(e float64) bool { return !(math.Abs(e) <= percent) }) {
		s.t.Errorf("more than %g%%", percent)
	}
}

// compareEach is compare for a new estimate of each bucket.
func (s *billedSite) compareEach(what string, percent float64) {
	s.t.Helper()
	c := s.estimate()
	for i := range s.buckets {
		s.compare(what, c, percent, i)
	}
}

// checkTotals compares the totals with the stores' counts, and checks that the traffic has its jobs.
func (s *billedSite) checkTotals(jobs ...string) {
	t := s.t
	requests, egress := map[string]int64{}, map[string]int64{}
	for _, x := range s.estimate().Jobs {
		for _, job := range []string{x.Job, "all"} {
			requests[job] += x.Metered.Get + x.Metered.Head + x.Metered.Put + x.Metered.List
			egress[job] += x.Metered.DownloadedBytes + x.Metered.ListedBytes
		}
	}
	t.Log(requests, egress)
	b := s.bills()
	if want := b[0].puts + b[0].gets + b[1].puts + b[1].gets; math.Abs(float64(requests["all"])/want-1) > 0.005 {
		t.Errorf("the totals have %d of %g requests", requests["all"], want)
	}
	for _, job := range append(jobs, "upload", "collect", "scrub", "mirror", "recovery_check", "listing") {
		if requests[job] == 0 {
			t.Errorf("no requests of job %s", job)
		}
	}
	if requests["other"] > requests["all"]/20 || egress["other"] > egress["all"]/100 {
		t.Error("too much traffic has no job")
	}
}

func objectsOf(ctx context.Context, b objectstore.Bucket, each func(objectstore.Info)) error {
	for after := ""; ; {
		page, err := b.List(ctx, "", after, objectstore.MaxListPage)
		if len(page) == 0 {
			return err
		}
		for _, o := range page {
			each(o)
			after = o.Key
		}
	}
}

func TestCostMatchesTheStores(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, newBilledSite(w, 1)
		s.work(4 * time.Minute)
		s.once(func() {
			NoError(t, ErrorOf(s.Client().VerifyVolume(t.Context(), "v0")))
			NoError(t, s.Stop())
			NoError(t, s.Start())
			NoError(t, ErrorOf(s.Client().WaitMirror(t.Context(), "far", api.WaitMirror{})))
			for _, id := range s.volumes { // the first survey after a start counts once
				NoError(t, ErrorOf(s.Client().CollectVolume(t.Context(), id.String(), api.CollectVolume{DryRun: true})))
			}
		})
		s.work(8 * time.Minute)
		s.compareEach("one node", 3)

		s.checkTotals("verify")
	})
}

func TestCostMatchesTheStoresInCluster(t *testing.T) {
	testtier.System.Only(t)
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, newBilledSite(w, 3)
		ctx := t.Context()
		at := slices.IndexFunc(s.Nodes, func(n *SimNode) bool { return !n.Gateway().Parts.Monitor.Coordinator() })
		g := s.Nodes[at].Gateway()
		in := cost.Input{Config: g.Parts.Cfg, State: new(g.Parts.Catalog.State()), Home: s.buckets[0].URL}
		start := map[uuid.UUID]api.VolumeStorage{}
		for _, id := range s.volumes {
			start[id] = g.VolumeByID(id).Storage()
		}
		began := time.Now()
		s.work(4 * time.Minute)
		s.compareEach("cluster", 3)
		s.checkTotals()

		// A node of an older release reports the engine's counters of its volumes instead of a reading.
		for _, id := range s.volumes {
			v, before := g.VolumeByID(id), start[id]
			x, now := v.BucketTraffic(in.State), v.Storage()
			r, was := now.Requests, before.Requests
			x.Requests = api.RequestCounts{Get: r.Get - was.Get, Put: r.Put - was.Put, Head: r.Head - was.Head, List: r.List - was.List}
			x.Seconds, x.DownloadedBytes = time.Since(began).Seconds(), now.DownloadedBytes-before.DownloadedBytes
			in.Older = append(in.Older, x)
		}
		for i, n := range s.Nodes {
			r, err := n.Client.Meter(ctx)
			NoError(t, err)
			if r.Listing != nil {
				in.Listing = r.Listing
			}
			if i != at {
				in.Readings = append(in.Readings, cost.Reading{MeterReading: r})
			}
		}
		s.compare("older node", cost.Estimate(in).Cost, 10, 0, 1)

		for _, n := range s.Nodes { // as each does every ten minutes
			s.once(func() { NoError(t, ErrorOf(n.Client.Cost(ctx))) })
		}
		s.Nodes[at].Crash()
		time.Sleep(15 * time.Second)
		s.work(2 * time.Minute)
		s.compareEach("after a failover", 10)
	})
}

func TestBudget(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, newBilledSite(w, 3)
		setBudget := func(amount float64) {
			for _, n := range s.Nodes {
				n.Cfg.Cost.MonthlyBudget, n.Cfg.Cost.Mirrors = &amount, &map[string]config.MirrorPrices{"far": {StoragePerGiB: new(1000.0)}}
				NoError(t, n.Reload())
			}
			time.Sleep(25 * time.Second)
		}
		want := func(when string, open bool) {
			t.Helper()
			for _, n := range s.Nodes {
				if p := ProblemOf(t, n.Gateway(), api.ProblemOverBudget); (p != nil) != open || open && (p.ID != "over_budget" || !strings.Contains(p.Summary, "storage in mirror far")) {
					t.Fatalf("%s, node %s reports %+v", when, n.Name, p)
				}
			}
		}
		setBudget(10)
		c := s.estimate()
		if c.Total < 10 {
			t.Fatalf("the first minute is not extrapolated beyond the budget: %+v", c)
		}
		want("after a brief observation", false)
		setBudget(1)
		want("over the budget", true)
		NoError(t, s.Stop())
		NoError(t, s.Start())
		for range 8 {
			want("after a restart", true)
			time.Sleep(3 * time.Second)
		}
		setBudget(0)
		want("without a budget", false)
	})
}

func TestMeterFileMayFail(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		s := NewSimSite(t, objectstore.NewMem())
		puts := func() (n int64) {
			r, err := s.Meter(t.Context())
			NoError(t, err)
			for _, x := range r.Totals {
				n += x.Put
			}
			return n
		}
		CreateVolume(t, s.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096})
		NoError(t, os.MkdirAll(s.MeterPath()+".new/full", 0o700)) // saving fails, as on a full disk
		for range 50 {
			s.Write("v", 'a')
			time.Sleep(time.Second)
		}
		time.Sleep(gateway.MeterSaveEvery)
		NoError(t, os.RemoveAll(s.MeterPath()+".new"))
		time.Sleep(gateway.MeterSaveEvery)
		s.Machine.Crash()
		s.Restart()
		if n := puts(); n < 50 || !strings.Contains(WorldOf(t).Logs(), "job=meter err=") {
			t.Errorf("%d PUTs after a failed save and a crash", n)
		}
		NoError(t, s.Machine.Stop())
		NoError(t, os.Truncate(s.MeterPath(), 40))
		s.Restart()
		events, err := s.Events(t.Context(), "")
		if !slices.ContainsFunc(events, func(e api.Event) bool { return e.Type == "meter_reset" }) || puts() >= 50 {
			t.Errorf("after damage: %d PUTs, %+v, %v", puts(), events, err)
		}
		s.Holds("v", 'a')
	})
}

func TestOpenDashboardListsRarely(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		s := NewSimSite(t, objectstore.NewMem())
		for range 240 {
			NoError(t, ErrorOf(s.Cost(t.Context())))
			time.Sleep(30 * time.Second)
		}
		c, err := s.Cost(t.Context())
		i := slices.IndexFunc(c.Jobs, func(x api.JobCost) bool { return x.Job == "listing" })
		if err != nil || i < 0 || c.Jobs[i].PutRequests > 15 || c.Jobs[i].Once != c.Jobs[i].Total {
			t.Errorf("after two hours: %+v, %v", c.Jobs, err)
		}
	})
}

func TestPurgeIsNotExtrapolated(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		ctx, s := t.Context(), NewSimSite(t, objectstore.NewMem())
		CreateVolume(t, s.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096})
		s.Write("v", 'a')
		time.Sleep(30 * time.Second)
		NoError(t, s.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
		time.Sleep(10 * time.Second)
		r, err := s.Meter(ctx)
		NoError(t, err)
		deletions := map[bool]int64{}
		for _, u := range r.Recent {
			if u.Volume != "" {
				deletions[u.Once] += u.Delete
			}
			if u.Volume != "" && !u.Once && u.Put+u.List > 0 {
				t.Errorf("this counts as recurring: %+v", u)
			}
		}
		if deletions[true] == 0 || deletions[false] > 0 {
			t.Errorf("deletions, by whether they count once: %v", deletions)
		}
	})
}

// recurring returns the recurring requests of all running nodes, by job.
func recurring(t *testing.T, s *WorldSite) map[string]int64 {
	byJob := map[string]int64{}
	for _, n := range s.Nodes {
		r, err := n.Client.Meter(t.Context())
		NoError(t, err)
		for _, u := range r.Recent {
			if !u.Once && u.Volume != "" {
				byJob[u.Job] += u.Get + u.Head + u.Put + u.List
			}
		}
	}
	return byJob
}

func TestSetUpAndFailoverAreNotExtrapolated(t *testing.T) {
	testtier.System.Only(t)
	RunWorld(t, 1, func(w *SimWorld) {
		const volumes = 12
		t, ctx := w.T, w.T.Context()
		rareScrubs := func(c *config.Config) { c.Scrub.Interval = 36500 * 24 * time.Hour } // they do recur, at a time that the UUID decides
		s := &billedSite{t: t, WorldSite: w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3, Keys: []string{strings.Repeat("1", 64)}, Configure: rareScrubs})}
		step := func(what string, work func()) {
			t.Helper()
			before := recurring(t, s.WorldSite)
			work()
			time.Sleep(100 * time.Second)
			after := recurring(t, s.WorldSite)
			// An idle mirror is still audited, and one upload request of each takeover has no mark.
			allowed := map[string]int64{"mirror": 2 * volumes, "upload": volumes}
			for job, n := range after {
				if n-before[job] > allowed[job] {
					t.Errorf("%s: %d requests of job %s count as recurring", what, n-before[job], job)
				}
			}
		}
		step("creation", func() {
			for i := range volumes {
				NoError(t, ErrorOf(s.Client().CreateVolume(ctx, api.CreateVolume{Name: fmt.Sprint("v", i), SizeBytes: billedBytes, BlockSize: 4096, Encrypt: true})))
			}
		})
		step("first copy", func() {
			NoError(t, ErrorOf(s.Client().AddMirror(ctx, api.AddMirror{Name: "far", URL: w.NewBucket("far").URL})))
			time.Sleep(20 * time.Second)
			NoError(t, ErrorOf(s.Client().WaitMirror(ctx, "far", api.WaitMirror{Verify: true})))
		})
		step("failover", func() {
			s.Nodes[0].Crash()
			time.Sleep(20 * time.Second)
			NoError(t, s.Nodes[0].Start())
		})
	})
}

func TestCommandsAreNotExtrapolated(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		const writes = 40
		t, ctx := w.T, w.T.Context()
		s := &billedSite{t: t, WorldSite: w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 1})}
		c := s.Client()
		v, err := c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: billedBytes, BlockSize: 4096})
		NoError(t, err)
		NoError(t, ErrorOf(c.ChangeVolume(ctx, "v", api.ChangeVolume{HistorySeconds: new(86400.0)})))
		for i := range uint64(writes) {
			time.Sleep(6 * time.Second)
			s.write(uuid.MustParse(v.UUID), i, 4096)
		}
		at := time.Now().Add(-time.Second)
		time.Sleep(5 * time.Minute)
		before := recurring(t, s.WorldSite)
		NoError(t, ErrorOf(c.CloneVolume(ctx, "v", api.CloneVolume{Name: "past", At: &at})))
		time.Sleep(20 * time.Second)
		NoError(t, ErrorOf(c.FlattenVolume(ctx, "past")))
		NoError(t, ErrorOf(c.RollbackVolume(ctx, "v", api.RollbackVolume{At: &at})))
		after := recurring(t, s.WorldSite)
		for job, n := range after {
			if job != "collect" && n-before[job] > writes/4 {
				t.Errorf("%d requests of job %s count as recurring", n-before[job], job)
			}
		}
		estimate, err := c.Cost(ctx)
		NoError(t, err)
		gets := map[string]int64{}
		for _, x := range estimate.Jobs {
			gets[x.Job] = x.Metered.Get
		}
		if gets["restore"] < writes || gets["other"] >= writes || gets["upload"] >= writes {
			t.Errorf("GETs by job: %v", gets)
		}
	})
}

// A host reads at random from more data than the cache and the journal hold, and less than four caches.
func TestEveryNodeSizesTheReadCache(t *testing.T) {
	testtier.Long.Only(t)
	RunWorld(t, 1, func(w *SimWorld) {
		const volumeBytes, pieceBlocks = 240 << 20, 16
		t, ctx := w.T, w.T.Context()
		s := &billedSite{t: t, WorldSite: w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3})}
		v, err := s.Client().CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: volumeBytes, BlockSize: 4096})
		NoError(t, err)
		time.Sleep(2 * time.Second)
		id, random := uuid.MustParse(v.UUID), mathrand.New(mathrand.NewPCG(w.Seed, 0))
		for block := uint64(0); block < volumeBytes/4096; block += 256 {
			s.write(id, block, 1<<20)
		}
		time.Sleep(30 * time.Second)
		owner := s.Nodes[s.owner(id)]
		for range 1000 {
			ReadBlocks(t, owner.Gateway().VolumeByID(id).Medium(), random.Uint64N(volumeBytes/4096/pieceBlocks)*pieceBlocks, pieceBlocks)
		}
		time.Sleep(70 * time.Second)
		for _, when := range []string{"with all nodes", "with the owner down"} {
			for _, n := range s.Nodes {
				if !n.Running() {
					continue
				}
				c, err := n.Client.Cost(ctx)
				NoError(t, err)
				r := c.ReadCache
				if r.RecommendedFactor != 4 || r.ReadBytes != 1000*pieceBlocks*4096 || !strings.Contains(r.Text, "to 256MiB on each node") {
					t.Fatalf("%s, on %s: %+v", when, n.Name, r)
				}
				read := c.Jobs[slices.IndexFunc(c.Jobs, func(x api.JobCost) bool { return x.Job == "read" })]
				if math.Abs(r.Sizes[0].Total-read.Total) > 0.01 || r.Sizes[2].Total >= read.Total/2 {
					t.Errorf("%s, on %s: %+v, but the job is %+v", when, n.Name, r.Sizes, read)
				}
			}
			if owner.Running() {
				owner.Crash()
				time.Sleep(20 * time.Second)
			}
		}
	})
}
