package gateway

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
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// resumeWithin is the simulated time in which hosts must be served again after an owner's fault.
const resumeWithin = 15 * time.Second

// verdictSite is three nodes with one encrypted volume. The first node owns it and leads, and the
// host is connected to the second.
type verdictSite struct {
	*worldSite
	t    *testing.T
	disk *simDisk
}

func runVerdictSite(t *testing.T, witness bool, flush string, test func(*testing.T, verdictSite)) {
	runWorld(t, 1, func(w *simWorld) {
		s := verdictSite{t: w.t, worldSite: w.newSite("a", siteOptions{
			bucket: w.newBucket("first"), nodes: 3, keys: []string{strings.Repeat("1", 64)},
			configure: func(c *config.Config) { c.Cluster.Witness = witness && c.Name == "a3" },
		})}
		s.disk = worldDisk(s.nodes[0], api.CreateVolume{Ack: "quorum", Flush: flush, Encrypt: true})
		time.Sleep(15 * time.Second)
		noError(w.t, s.disk.session.reconnect(s.nodes[1]))
		s.disk.mustFill('a')
		test(w.t, s)
	})
}

func (n *simNode) id() uuid.UUID { return n.gateway().member.Raft.ID() }

func (s verdictSite) configuration() *meta.Configuration {
	return s.nodes[1].gateway().member.Raft.State().Configurations[0]
}

// mustResume writes until that succeeds, and checks that every server has the data.
func (s verdictSite) mustResume(limit time.Duration) {
	s.t.Helper()
	began := time.Now()
	noError(s.t, retrySimulated(func() error { return s.disk.write(0, slices.Repeat([]byte{'b'}, 8192), true) }))
	if s.t.Logf("writes resumed after %v", time.Since(began).Round(100*time.Millisecond)); time.Since(began) > limit {
		s.t.Errorf("want at most %v\n%s", limit, s.w.logs())
	}
	for _, n := range s.nodes {
		if !n.cfg.Cluster.Witness {
			s.disk.mustHoldAt(n, 'b')
		}
	}
}

// mustReport checks that each node reports one warning or worse for each text, whose summary contains it.
func (s verdictSite) mustReport(texts ...string) {
	s.t.Helper()
	for _, n := range s.nodes {
		health, err := n.client.Health(s.t.Context())
		noError(s.t, err)
		got := those(health.Problems, func(p api.Problem) bool { return p.Severity != api.SeverityNotice })
		if !slices.EqualFunc(got, texts, func(p api.Problem, text string) bool { return strings.Contains(p.Summary, text) }) {
			s.t.Fatalf("%s reports %+v, want %q\n%s", n.name, got, texts, s.w.logs())
		}
	}
}

// mustStay runs a fault, and checks that it moves no volume and blames no node.
func (s verdictSite) mustStay(fault func()) {
	s.t.Helper()
	was := s.configuration()
	fault()
	if is := s.configuration(); is.Epoch != was.Epoch || strings.Contains(s.w.logs(), "serves worse than its peers") {
		s.t.Fatalf("the volume was %+v, and is %+v\n%s", was, is, s.w.logs())
	}
}

func denyUploads(_ context.Context, op objectstore.Op) error {
	if op == objectstore.OpPut {
		return objectstore.ErrDenied
	}
	return nil
}

func TestOwnerWithoutBucketHandsOver(t *testing.T) {
	for name, lose := range map[string]func(*simNode){
		"refused":        func(n *simNode) { n.loseBuckets(0) },
		"timeouts":       func(n *simNode) { n.loseBuckets(5 * time.Second) },
		"uploads denied": func(n *simNode) { n.bucketFault.Store(new(denyUploads)) },
	} {
		t.Run(name, func(t *testing.T) {
			if name != "refused" {
				testtier.System.Only(t)
			}
			runVerdictSite(t, name == "refused", "object", func(t *testing.T, s verdictSite) {
				n := s.nodes[0]
				lose(n)
				s.mustResume(resumeWithin)
				s.mustKeepOwner(90 * time.Second)
				s.mustReport("Node a1 cannot serve: S3 at")
				if c := s.configuration(); len(c.InSync) != 3 {
					t.Errorf("the node is no longer a replica: %+v", c)
				}
				err := n.gateway().member.Raft.Prefer(t.Context(), s.configuration().Volume, n.id())
				if err == nil || !strings.Contains(err.Error(), "unable to serve") {
					t.Errorf("a move to the node: %v", err)
				}
				n.mend()
				time.Sleep(45 * time.Second)
				s.mustReport()
			})
		})
	}
}

// A read that waits for the bucket must not keep waiting at the former owner.
func TestUncachedReadFollowsTheHandover(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, ctx, b := w.t, w.t.Context(), w.newBucket("first")
		lost := w.newSite("lost", siteOptions{bucket: b})
		worldDisk(lost.nodes[0], api.CreateVolume{Flush: "object"}).mustFill('a')
		lost.crash()
		site := w.newSite("a", siteOptions{bucket: b, nodes: 3})
		noError(t, errorOf(site.client().RestoreVolume(ctx, api.RestoreVolume{Volume: "v", From: b.url})))
		noError(t, errorOf(site.client().CreateTarget(ctx, api.CreateTarget{Name: iqn})))
		noError(t, errorOf(site.client().MapLUN(ctx, iqn, api.MapLUN{Volume: "v"})))
		time.Sleep(15 * time.Second)
		session, err := w.newHost(initiator).login(site.nodes[1], iqn)
		noError(t, err)
		disk, err := session.attach(0)
		noError(t, err)
		site.nodes[0].loseBuckets(0)
		began := time.Now()
		disk.mustHoldAt(site.nodes[1], 'a')
		if took := time.Since(began); took < time.Second || took > resumeWithin {
			t.Errorf("the read took %v, want a wait of at most %v", took, resumeWithin)
		}
	})
}

func (s verdictSite) mustKeepOwner(d time.Duration) {
	s.t.Helper()
	was := s.configuration()
	if time.Sleep(d); s.configuration().Epoch != was.Epoch {
		s.t.Fatalf("the volume keeps moving\n%s", s.w.logs())
	}
}

func TestOwnerWithoutBucketStaysIfOnlyTheWitnessHasIt(t *testing.T) {
	runVerdictSite(t, true, "quorum", func(t *testing.T, s verdictSite) {
		s.nodes[0].loseBuckets(0)
		s.nodes[1].loseBuckets(0)
		s.disk.mustFill('b')
		s.mustKeepOwner(40 * time.Second)
		s.disk.mustHoldAt(s.nodes[1], 'b')
		health, err := s.client().Health(t.Context())
		noError(t, err)
		if health.Verdict != api.SeverityCritical || !strings.Contains(health.Problems[0].Summary, "No other node has taken over volume v") {
			t.Errorf("health: %+v", health)
		}
	})
}

func TestSharedBucketFaultsMoveNothing(t *testing.T) {
	runVerdictSite(t, false, "quorum", func(t *testing.T, s verdictSite) {
		link := s.link(s.options.bucket)
		during := func(d time.Duration, begin func()) {
			s.mustStay(func() {
				begin()
				s.disk.mustFill('b')
				ctx, cancel := context.WithTimeout(t.Context(), d)
				defer cancel()
				_ = s.client().Drain(ctx) // it uploads at once, and may time out
				<-ctx.Done()
				link.heal()
				time.Sleep(20 * time.Second)
			})
		}
		for _, seconds := range []time.Duration{1, 3, 4, 5, 7, 30} {
			during(seconds*time.Second+300*time.Millisecond, func() { link.cut("") })
		}
		during(20*time.Second, func() { // the store returns for the owner last
			link.cut("")
			s.nodes[0].loseBuckets(0)
			time.AfterFunc(27*time.Second, s.nodes[0].mend)
		})
		during(20*time.Second, func() { link.cut("volumes/") })
		during(40*time.Second, func() { link.flaky(0.6) })
		during(20*time.Second, func() {
			link.intercept(func(op objectstore.Op, _ string) error { return denyUploads(t.Context(), op) })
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
				n := s.nodes[c.node]
				noError(t, errorOf(n.client.ChangeVolume(t.Context(), "v", api.ChangeVolume{Ack: &c.ack, Flush: &c.ack})))
				n.net.LoseLargePackets(true)
				s.mustResume(resumeWithin)
				time.Sleep(resumeWithin)
				if c := s.configuration(); c.Owner == n.id() {
					t.Fatalf("the node keeps the volume: %+v\n%s", c, s.w.logs())
				}
				s.mustKeepOwner(70 * time.Second)
				s.mustReport(fmt.Sprintf("Node %s cannot serve: its links to 2 peers pass no large packets", n.name))
				s.disk.mustHoldAt(s.nodes[0], 'b')
				n.mend()
				time.Sleep(45 * time.Second)
				s.mustReport()
			})
		})
	}
}

func TestSharedPacketLossMovesNothing(t *testing.T) {
	runVerdictSite(t, false, "quorum", func(t *testing.T, s verdictSite) {
		s.mustStay(func() {
			for _, n := range s.nodes {
				n.net.LoseLargePackets(true)
			}
			s.mustResume(resumeWithin)
			time.Sleep(30 * time.Second)
			s.mustReport("Links between nodes a1, a2 and a3 drop large packets")
			for _, n := range s.nodes {
				n.mend()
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
			noError(t, errorOf(s.client().CreateVolume(t.Context(), api.CreateVolume{Name: name, SizeBytes: 1 << 20})))
		}
		owned := func() int { return s.nodes[0].gateway().member.Raft.State().Owned()[s.nodes[0].id()] }
		s.link(s.options.bucket).cut("")
		s.disk.mustFill('b')
		if time.Sleep(100 * time.Second); owned() != 3 {
			t.Fatalf("the first node has kept %d volumes\n%s", owned(), s.w.logs())
		}
		s.link(s.options.bucket).heal()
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
					s.nodes[i].net.Silence()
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
		fault   func(*testing.T, *simNode)
		problem string
	}{
		"key": {func(t *testing.T, n *simNode) {
			noError(t, n.client.Drain(t.Context()))
			n.cfg.Encryption.KeyFile = filepath.Join(t.TempDir(), "other")
			noError(t, os.WriteFile(n.cfg.Encryption.KeyFile, []byte(strings.Repeat("2", 64)), 0o600))
			n.site.crash() // all nodes, so that it stays the owner
			noError(t, n.site.start())
		}, "The master key of volume v is missing on node a1"},
		"read cache": {func(_ *testing.T, n *simNode) {
			n.gateway().events.Emit("warning", "read_cache_media_failed", uuid.Nil, "I/O error")
		}, "The read cache's disk has failed on node a1"},
	} {
		t.Run(name, func(t *testing.T) {
			runVerdictSite(t, false, "object", func(t *testing.T, s verdictSite) {
				c.fault(t, s.nodes[0])
				time.Sleep(resumeWithin)
				if s.configuration().Owner == s.nodes[0].id() || strings.Contains(s.w.logs(), "lease has expired") {
					t.Fatalf("the owner has not handed the volume over\n%s", s.w.logs())
				}
				noError(t, s.disk.session.reconnect(s.nodes[1]))
				s.mustResume(time.Second)
				s.mustKeepOwner(90 * time.Second)
				s.mustReport(c.problem)
			})
		})
	}
}
