package cluster

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// diagnosed is a site with the volume "v", whose host may use any node.
type diagnosed struct {
	*WorldSite
	t      *testing.T
	disk   *SimDisk
	random *rand.Rand
	bytes  int64
}

func newDiagnosed(w *SimWorld, o SiteOptions, r api.CreateVolume) *diagnosed {
	o.Bucket = w.NewBucket("first")
	s := &diagnosed{WorldSite: w.NewSite("a", o), t: w.T, random: rand.New(rand.NewPCG(1, 2)), bytes: r.SizeBytes}
	r.Name, r.Target, r.LUN = "v", IQN, new(0)
	NoError(w.T, ErrorOf(s.Client().CreateVolume(w.T.Context(), r)))
	session, err := w.NewHost(Initiator).Login(s.Nodes[0], IQN)
	NoError(w.T, err)
	s.disk, err = session.Attach(0)
	NoError(w.T, err)
	return s
}

func (s *diagnosed) fill() {
	data := make([]byte, 1<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	for off := int64(0); off < s.bytes; off += int64(len(data)) {
		NoError(s.t, s.disk.Write(off, data, false))
	}
	NoError(s.t, ErrorOf(s.Client().WaitVolume(s.t.Context(), "v", api.WaitVolume{Level: "object"})))
}

func (s *diagnosed) readAnywhere() {
	NoError(s.t, ErrorOf(s.disk.Read(s.random.Int64N(s.bytes/4096)*4096, 4096)))
}

func (s *diagnosed) readFirst() { NoError(s.t, ErrorOf(s.disk.Read(0, 4096))) }

func (s *diagnosed) commit() {
	NoError(s.t, s.disk.Write(0, make([]byte, 4096), false))
	NoError(s.t, s.disk.Flush())
}

func (s *diagnosed) change(r api.ChangeVolume) {
	NoError(s.t, ErrorOf(s.Client().ChangeVolume(s.t.Context(), "v", r)))
}

func (s *diagnosed) delayBucket(d time.Duration) {
	s.Link(s.Options.Bucket).Intercept(func(objectstore.Op, string) error {
		time.Sleep(d)
		return nil
	})
}

// want repeats a command, with a pause, until earlier ones no longer count. It then asks every node.
func (s *diagnosed) want(command func(), pause time.Duration, cause string, words ...string) api.Diagnosis {
	s.t.Helper()
	for began := time.Now(); time.Since(began) < 37*time.Second; time.Sleep(pause) {
		command()
	}
	var d *api.Diagnosis
	for _, n := range s.Nodes {
		if d = n.DescribeVolume("v").Diagnosis; d == nil || d.Cause != cause {
			s.t.Fatalf("%s says %+v, want the cause %s", n.Name, d, cause)
		}
	}
	line := d.Text + " " + d.Remedy
	s.t.Log(line)
	for _, word := range words {
		if !strings.Contains(line, word) {
			s.t.Errorf("%q lacks %q", line, word)
		}
	}
	if fine := cause == api.CauseIdle || cause == api.CauseNone; fine != (d.Remedy == "") {
		s.t.Errorf("cause %s has the remedy %q", cause, d.Remedy)
	}
	return *d
}

func (s *diagnosed) wantLatency(d api.Diagnosis, least, most time.Duration) {
	s.t.Helper()
	if d.LatencySeconds < least.Seconds() || d.LatencySeconds > most.Seconds() {
		s.t.Errorf("latency of %v s, want %v to %v", d.LatencySeconds, least, most)
	}
}

func TestDiagnosisFollowsTheCause(t *testing.T) {
	testtier.SlowUnderRace(t)
	const ms, pause = time.Millisecond, 500 * time.Millisecond
	RunWorld(t, 1, func(w *SimWorld) {
		s := newDiagnosed(w, SiteOptions{Nodes: 3}, api.CreateVolume{SizeBytes: 160 << 20})
		s.want(func() {}, pause, api.CauseIdle, "Idle")
		s.fill()
		owner, replica := s.OwnerAndOther("v")
		NoError(w.T, s.disk.Session.Reconnect(replica)) // it forwards the commands
		name := func(n *SimNode) string { return n.Gateway().Parts.Monitor.Name(n.ID().String()) }

		s.delayBucket(50 * ms) // as far as a hosted store
		s.want(s.readAnywhere, pause, api.CauseReadCache, "Reads take", "miss the read cache", "Raise cache.read_cache (now 64 MiB, for about 160 MiB")
		s.delayBucket(500 * ms)
		s.want(s.readAnywhere, pause, api.CauseS3, "Reads take", "slow bucket")
		s.delayBucket(0)

		// From 20 ms, the cluster would avoid the slow node.
		owner.SyncDelay.Store(int64(15 * ms))
		s.wantLatency(s.want(s.commit, pause, api.CauseJournal, "journal's disk on node "+name(owner)), 15*ms, 20*ms)
		owner.SyncDelay.Store(0)

		replica.SyncDelay.Store(int64(15 * ms))
		d := s.want(s.commit, pause, api.CauseReplication, "replicas", name(replica))
		if s.wantLatency(d, 10*ms, 20*ms); strings.Contains(d.Remedy, name(owner)) {
			w.T.Errorf("%q blames the owner", d.Remedy)
		}
		replica.SyncDelay.Store(0)

		s.change(api.ChangeVolume{MaxIOPS: new(int64(10))})
		s.wantLatency(s.want(s.readFirst, 0, api.CauseLimit, "--max-iops (now 10)"), 90*ms, 110*ms)
		s.change(api.ChangeVolume{MaxIOPS: new(int64(0))})

		s.change(api.ChangeVolume{Flush: new("object")})
		s.delayBucket(500 * ms)
		s.wantLatency(s.want(s.commit, pause, api.CauseS3, "uploads to the bucket"), 500*ms, 700*ms)

		// The bucket stays slow, but no command waits for it.
		s.change(api.ChangeVolume{Flush: new("quorum")})
		s.want(s.commit, pause, api.CauseNone, "Fast")
		s.delayBucket(0)
		s.want(func() {}, pause, api.CauseIdle, "Idle")
	})
}

// Without histograms for each volume, the time of flushes is known only from their waits.
func TestDiagnosisOfASingleNode(t *testing.T) {
	const ms, pause = time.Millisecond, 500 * time.Millisecond
	for _, shared := range []bool{false, true} {
		RunWorld(t, 1, func(w *SimWorld) {
			o := SiteOptions{Configure: func(c *config.Config) { c.Metrics.NoVolumeHistograms = shared }}
			s := newDiagnosed(w, o, api.CreateVolume{SizeBytes: 64 << 20, Ack: "memory", Flush: "local", DirtyBudgetBytes: 16 << 20})
			s.Nodes[0].SyncDelay.Store(int64(80 * ms))
			s.commit()
			if d := s.Nodes[0].DescribeVolume("v").Diagnosis; d.Cause != api.CauseJournal {
				w.T.Errorf("before the next sample: %+v", d)
			}
			s.wantLatency(s.want(s.commit, pause, api.CauseJournal, "Flushes take 80 ms, mainly waiting for the journal's disk."), 79*ms, 81*ms)
			s.Nodes[0].SyncDelay.Store(0)

			s.delayBucket(10 * time.Second)
			data, off := make([]byte, 1<<20), int64(0)
			_, _ = rand.NewChaCha8([32]byte{}).Read(data)
			s.want(func() {
				NoError(w.T, s.disk.Write(off%s.bytes, data, false))
				off += int64(len(data))
			}, 0, api.CauseBackpressure, "faster than the gateway uploads")
			s.delayBucket(0)
			time.Sleep(20 * time.Second)
		})
	}
}

func TestRecommendedCacheEndsTheMisses(t *testing.T) {
	testtier.System.Only(t)
	RunWorld(t, 1, func(w *SimWorld) {
		s := newDiagnosed(w, SiteOptions{}, api.CreateVolume{SizeBytes: 512 << 20})
		s.fill()
		n, ctx := s.Nodes[0], w.T.Context()
		advice := func(reads int) *api.CacheSizing {
			for range reads {
				NoError(w.T, ErrorOf(s.disk.Read(s.random.Int64N(s.bytes>>16)<<16, 1<<16)))
			}
			time.Sleep(70 * time.Second) // until the charts have them
			cost, err := n.Client.Cost(ctx)
			NoError(w.T, err)
			w.T.Log(cost.ReadCache.Text, cost.ReadCache.Sizes)
			return cost.ReadCache
		}
		if early := advice(20); early.Verdict != api.CacheUnknown || !strings.Contains(early.Text, "A cache of 640 MiB would hold") {
			w.T.Errorf("after 20 reads: %+v", early)
		}
		sizing := advice(3000)
		if sizing.Verdict != api.CacheTooSmall || sizing.RecommendedFactor < 8 || sizing.RecommendedFactor > 10 {
			w.T.Fatalf("uniform reads of 8 times the cache: %+v", sizing)
		}
		NoError(w.T, n.Stop())
		n.Cfg.Cache.ReadCache = units.Size(sizing.Sizes[len(sizing.Sizes)-1].CacheBytes)
		NoError(w.T, n.Start())
		NoError(w.T, s.disk.Session.Reconnect(n))
		s.want(s.readAnywhere, time.Second, api.CauseReadCache, "still cold", "isergate volume prefetch v")
		NoError(w.T, ErrorOf(n.Client.StartPrefetch(ctx, "v")))
		for n.DescribeVolume("v").Cache.Prefetch.Running {
			time.Sleep(time.Second)
		}
		s.want(s.readAnywhere, time.Second, api.CauseNone, "Fast")
	})
}
