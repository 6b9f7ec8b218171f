package cluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// resumeWithin is the simulated time in which hosts must be served again after an owner's fault.
const resumeWithin = 15 * time.Second

// verdictSite is three nodes with one encrypted volume. The first node owns it and leads, and the
// host is connected to the second.
type verdictSite struct {
	*WorldSite
	t    *testing.T
	disk *SimDisk
}

func runVerdictSite(t *testing.T, witness bool, flush string, test func(*testing.T, verdictSite)) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := verdictSite{t: w.T, WorldSite: w.NewSite("a", SiteOptions{
			Bucket: w.NewBucket("first"), Nodes: 3, Keys: []string{strings.Repeat("1", 64)},
			Configure: func(c *config.Config) { c.Cluster.Witness = witness && c.Name == "a3" },
		})}
		s.disk = WorldDisk(s.Nodes[0], api.CreateVolume{Ack: "quorum", Flush: flush, Encrypt: true})
		time.Sleep(15 * time.Second)
		NoError(w.T, s.disk.Session.Reconnect(s.Nodes[1]))
		s.disk.MustFill('a')
		test(w.T, s)
	})
}

func (s verdictSite) configuration() *meta.Configuration {
	return s.Nodes[1].Gateway().Parts.Member.Raft.State().Configurations[0]
}

// mustResume writes until that succeeds, and checks that every server has the data.
func (s verdictSite) mustResume(limit time.Duration) {
	s.t.Helper()
	began := time.Now()
	NoError(s.t, RetrySimulated(func() error { return s.disk.Write(0, slices.Repeat([]byte{'b'}, 8192), true) }))
	if s.t.Logf("writes resumed after %v", time.Since(began).Round(100*time.Millisecond)); time.Since(began) > limit {
		s.t.Errorf("want at most %v\n%s", limit, s.W.Logs())
	}
	for _, n := range s.Nodes {
		if !n.Cfg.Cluster.Witness {
			s.disk.MustHoldAt(n, 'b')
		}
	}
}

// mustReport checks that each node reports one warning or worse for each text, whose summary contains it.
func (s verdictSite) mustReport(texts ...string) {
	s.t.Helper()
	for _, n := range s.Nodes {
		health, err := n.Client.Health(s.t.Context())
		NoError(s.t, err)
		got := Those(health.Problems, func(p api.Problem) bool { return p.Severity != api.SeverityNotice })
		if !slices.EqualFunc(got, texts, func(p api.Problem, text string) bool { return strings.Contains(p.Summary, text) }) {
			s.t.Fatalf("%s reports %+v, want %q\n%s", n.Name, got, texts, s.W.Logs())
		}
	}
}

// mustStay runs a fault, and checks that it moves no volume and blames no node.
func (s verdictSite) mustStay(fault func()) {
	s.t.Helper()
	was := s.configuration()
	fault()
	if is := s.configuration(); is.Epoch != was.Epoch || strings.Contains(s.W.Logs(), "serves worse than its peers") {
		s.t.Fatalf("the volume was %+v, and is %+v\n%s", was, is, s.W.Logs())
	}
}

func denyUploads(_ context.Context, op objectstore.Op) error {
	if op == objectstore.OpPut {
		return objectstore.ErrDenied
	}
	return nil
}

func TestOwnerWithoutBucketHandsOver(t *testing.T) {
	for name, lose := range map[string]func(*SimNode){
		"refused":        func(n *SimNode) { n.LoseBuckets(0) },
		"timeouts":       func(n *SimNode) { n.LoseBuckets(5 * time.Second) },
		"uploads denied": func(n *SimNode) { n.BucketFault.Store(new(denyUploads)) },
	} {
		t.Run(name, func(t *testing.T) {
			if name != "refused" {
				testtier.System.Only(t)
			}
			runVerdictSite(t, name == "refused", "object", func(t *testing.T, s verdictSite) {
				n := s.Nodes[0]
				lose(n)
				s.mustResume(resumeWithin)
				s.mustKeepOwner(90 * time.Second)
				s.mustReport("Node a1 cannot serve: S3 at")
				if c := s.configuration(); len(c.InSync) != 3 {
					t.Errorf("the node is no longer a replica: %+v", c)
				}
				err := n.Gateway().Parts.Member.Raft.Prefer(t.Context(), s.configuration().Volume, n.ID())
				if err == nil || !strings.Contains(err.Error(), "unable to serve") {
					t.Errorf("a move to the node: %v", err)
				}
				n.Mend()
				time.Sleep(45 * time.Second)
				s.mustReport()
			})
		})
	}
}

// A read that waits for the bucket must not keep waiting at the former owner.
func TestUncachedReadFollowsTheHandover(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx, b := w.T, w.T.Context(), w.NewBucket("first")
		lost := w.NewSite("lost", SiteOptions{Bucket: b})
		WorldDisk(lost.Nodes[0], api.CreateVolume{Flush: "object"}).MustFill('a')
		lost.Crash()
		site := w.NewSite("a", SiteOptions{Bucket: b, Nodes: 3})
		NoError(t, ErrorOf(site.Client().RestoreVolume(ctx, api.RestoreVolume{Volume: "v", From: b.URL})))
		NoError(t, ErrorOf(site.Client().CreateTarget(ctx, api.CreateTarget{Name: IQN})))
		NoError(t, ErrorOf(site.Client().MapLUN(ctx, IQN, api.MapLUN{Volume: "v"})))
		time.Sleep(15 * time.Second)
		session, err := w.NewHost(Initiator).Login(site.Nodes[1], IQN)
		NoError(t, err)
		disk, err := session.Attach(0)
		NoError(t, err)
		site.Nodes[0].LoseBuckets(0)
		began := time.Now()
		disk.MustHoldAt(site.Nodes[1], 'a')
		if took := time.Since(began); took < time.Second || took > resumeWithin {
			t.Errorf("the read took %v, want a wait of at most %v", took, resumeWithin)
		}
	})
}

func (s verdictSite) mustKeepOwner(d time.Duration) {
	s.t.Helper()
	was := s.configuration()
	if time.Sleep(d); s.configuration().Epoch != was.Epoch {
		s.t.Fatalf("the volume keeps moving\n%s", s.W.Logs())
	}
}

func TestOwnerWithoutBucketStaysIfOnlyTheWitnessHasIt(t *testing.T) {
	runVerdictSite(t, true, "quorum", func(t *testing.T, s verdictSite) {
		s.Nodes[0].LoseBuckets(0)
		s.Nodes[1].LoseBuckets(0)
		s.disk.MustFill('b')
		s.mustKeepOwner(40 * time.Second)
		s.disk.MustHoldAt(s.Nodes[1], 'b')
		health, err := s.Client().Health(t.Context())
		NoError(t, err)
		if health.Verdict != api.SeverityCritical || !strings.Contains(health.Problems[0].Summary, "No other node has taken over volume v") {
			t.Errorf("health: %+v", health)
		}
	})
}

func TestSharedBucketFaultsMoveNothing(t *testing.T) {
	runVerdictSite(t, false, "quorum", func(t *testing.T, s verdictSite) {
		link := s.Link(s.Options.Bucket)
		during := func(d time.Duration, begin func()) {
			s.mustStay(func() {
				begin()
				s.disk.MustFill('b')
				ctx, cancel := context.WithTimeout(t.Context(), d)
				defer cancel()
				_ = s.Client().Drain(ctx) // it uploads at once, and may time out
				<-ctx.Done()
				link.Heal()
				time.Sleep(20 * time.Second)
			})
		}
		for _, seconds := range []time.Duration{1, 3, 4, 5, 7, 30} {
			during(seconds*time.Second+300*time.Millisecond, func() { link.Cut("") })
		}
		during(20*time.Second, func() { // the store returns for the owner last
			link.Cut("")
			s.Nodes[0].LoseBuckets(0)
			time.AfterFunc(27*time.Second, s.Nodes[0].Mend)
		})
		during(20*time.Second, func() { link.Cut("volumes/") })
		during(40*time.Second, func() { link.Flaky(0.6) })
		during(20*time.Second, func() {
			link.Intercept(func(op objectstore.Op, _ string) error { return denyUploads(t.Context(), op) })
		})
		time.Sleep(30 * time.Second)
		s.mustReport()
	})
}

func TestNodeThatLosesLargePacketsHandsOver(t *testing.T) {
	for name, c := range map[string]struct {
		node    int
		witness bool
		ack     string
	}{
		"owner and leader": {0, false, "quorum"}, "owner, below quorum": {0, true, "local"},
		"forwarder": {1, false, "quorum"}, "witness": {2, true, "quorum"},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "owner and leader" {
				testtier.System.Only(t)
			}
			runVerdictSite(t, c.witness, "quorum", func(t *testing.T, s verdictSite) {
				n := s.Nodes[c.node]
				NoError(t, ErrorOf(n.Client.ChangeVolume(t.Context(), "v", api.ChangeVolume{Ack: &c.ack, Flush: &c.ack})))
				n.Net.LoseLargePackets(true)
				s.mustResume(resumeWithin)
				time.Sleep(resumeWithin)
				if c := s.configuration(); c.Owner == n.ID() {
					t.Fatalf("the node keeps the volume: %+v\n%s", c, s.W.Logs())
				}
				s.mustKeepOwner(70 * time.Second)
				s.mustReport(fmt.Sprintf("Node %s cannot serve: its links to 2 peers pass no large packets", n.Name))
				s.disk.MustHoldAt(s.Nodes[0], 'b')
				n.Mend()
				time.Sleep(45 * time.Second)
				s.mustReport()
			})
		})
	}
}

func TestSharedPacketLossMovesNothing(t *testing.T) {
	runVerdictSite(t, false, "quorum", func(t *testing.T, s verdictSite) {
		s.mustStay(func() {
			for _, n := range s.Nodes {
				n.Net.LoseLargePackets(true)
			}
			s.mustResume(resumeWithin)
			time.Sleep(30 * time.Second)
			s.mustReport("Links between nodes a1, a2 and a3 drop large packets")
			for _, n := range s.Nodes {
				n.Mend()
			}
			time.Sleep(30 * time.Second)
		})
		s.mustResume(time.Second)
		s.mustReport()
	})
}

// A move would replace cached data by data that is only in the bucket.
func TestNothingIsBalancedInAnOutage(t *testing.T) {
	runVerdictSite(t, false, "quorum", func(t *testing.T, s verdictSite) {
		for _, name := range []string{"x", "y"} {
			NoError(t, ErrorOf(s.Client().CreateVolume(t.Context(), api.CreateVolume{Name: name, SizeBytes: 1 << 20})))
		}
		owned := func() int { return s.Nodes[0].Gateway().Parts.Member.Raft.State().Owned()[s.Nodes[0].ID()] }
		s.Link(s.Options.Bucket).Cut("")
		s.disk.MustFill('b')
		if time.Sleep(100 * time.Second); owned() != 3 {
			t.Fatalf("the first node has kept %d volumes\n%s", owned(), s.W.Logs())
		}
		s.Link(s.Options.Bucket).Heal()
		if time.Sleep(20 * time.Second); owned() != 1 {
			t.Fatalf("after the outage, the first node has %d volumes", owned())
		}
	})
}

func TestSilentPeerConnectionsAreReplaced(t *testing.T) {
	for name, silenced := range map[string][]int{"all": {0, 1, 2}, "owner": {0}, "forwarder": {1}} {
		t.Run(name, func(t *testing.T) {
			runVerdictSite(t, false, "quorum", func(t *testing.T, s verdictSite) {
				for _, i := range silenced {
					s.Nodes[i].Net.Silence()
				}
				s.mustResume(10 * time.Second)
				time.Sleep(30 * time.Second)
				s.mustReport()
			})
		})
	}
}

func TestOwnerWithoutKeyOrDiskHandsOver(t *testing.T) {
	for name, c := range map[string]struct {
		fault   func(*testing.T, *SimNode)
		problem string
	}{
		"key": {func(t *testing.T, n *SimNode) {
			NoError(t, n.Client.Drain(t.Context()))
			n.Cfg.Encryption.KeyFile = filepath.Join(t.TempDir(), "other")
			NoError(t, os.WriteFile(n.Cfg.Encryption.KeyFile, []byte(strings.Repeat("2", 64)), 0o600))
			n.Site.Crash() // all nodes, so that it stays the owner
			NoError(t, n.Site.Start())
		}, "The master key of volume v is missing on node a1"},
		"read cache": {func(_ *testing.T, n *SimNode) {
			n.Gateway().Parts.Events.Emit("warning", "read_cache_media_failed", uuid.Nil, "I/O error")
		}, "The read cache's disk has failed on node a1"},
	} {
		t.Run(name, func(t *testing.T) {
			runVerdictSite(t, false, "object", func(t *testing.T, s verdictSite) {
				c.fault(t, s.Nodes[0])
				time.Sleep(resumeWithin)
				if s.configuration().Owner == s.Nodes[0].ID() || strings.Contains(s.W.Logs(), "lease has expired") {
					t.Fatalf("the owner has not handed the volume over\n%s", s.W.Logs())
				}
				NoError(t, s.disk.Session.Reconnect(s.Nodes[1]))
				s.mustResume(time.Second)
				s.mustKeepOwner(90 * time.Second)
				s.mustReport(c.problem)
			})
		})
	}
}
