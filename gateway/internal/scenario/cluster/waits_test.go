package cluster

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

const coldOffset, coldBytes = 512 << 10, 512 << 10

// watchedSite has the volume v, which the host db1 uses through a node that does not own it, if there is one.
type watchedSite struct {
	*WorldSite
	t           *testing.T
	disk        *SimDisk
	owner, used *SimNode
}

func runWatchedSite(t *testing.T, nodes int, test func(s watchedSite)) {
	RunWorld(t, 1, func(w *SimWorld) {
		configure := func(c *config.Config) { c.Cluster.Lease = config.RecommendedLease }
		s := watchedSite{WorldSite: w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: nodes, Configure: configure}), t: w.T}
		s.owner, s.used = s.Nodes[0], s.Nodes[nodes-1]
		s.disk = WorldDisk(s.owner, api.CreateVolume{})
		NoError(s.t, ErrorOf(s.owner.Client.AddHost(s.t.Context(), "db1", api.AddHost{Initiator: Initiator})))
		s.settle()
		test(s)
	})
}

// settle puts the volume and the host in their places.
func (s watchedSite) settle() {
	if len(s.Nodes) > 1 {
		NoError(s.t, RetrySimulated(s.Redundant))
		NoError(s.t, s.owner.Client.MoveVolume(s.t.Context(), "v", api.MoveVolume{Node: s.owner.Name, TimeoutSeconds: 60}))
	}
	NoError(s.t, s.disk.Session.Reconnect(s.used))
	s.disk.MustFill('a')
	time.Sleep(3 * time.Second)
}

// coldData uploads a range, and restarts the site without it. The fault begins before the start, so that
// no node warms its cache.
func (s watchedSite) coldData(fault func()) {
	data := make([]byte, coldBytes)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(data)
	NoError(s.t, s.disk.Write(coldOffset, data, true))
	NoError(s.t, ErrorOf(s.owner.Client.WaitVolume(s.t.Context(), "v", api.WaitVolume{Level: "object", TimeoutSeconds: 60})))
	time.Sleep(time.Minute) // until the replicas have dropped it from their journals
	s.StopAndEmptyReadCaches()
	fault()
	NoError(s.t, s.Start())
	s.settle()
}

// repeat sends a command again and again, until the function that it returns is called.
func repeat(pause time.Duration, command func()) (stop func()) {
	var done sync.WaitGroup
	stopped := make(chan struct{})
	done.Go(func() {
		for {
			command()
			select {
			case <-stopped:
				return
			case <-time.After(pause):
			}
		}
	})
	return sync.OnceFunc(func() { close(stopped); done.Wait() })
}

func (s watchedSite) problem(code api.ProblemCode) *api.Problem {
	h, err := s.owner.Client.Health(s.t.Context())
	NoError(s.t, err)
	if i := slices.IndexFunc(h.Problems, func(p api.Problem) bool { return p.Code == code }); i >= 0 {
		return &h.Problems[i]
	}
	return nil
}

// expect waits for a critical problem that names the host and its volume, and returns how long that took.
func (s watchedSite) expect(id string, within time.Duration) time.Duration {
	s.t.Helper()
	code, _, _ := strings.Cut(id, ":")
	for began := time.Now(); time.Since(began) <= within; time.Sleep(time.Second) {
		if p := s.problem(api.ProblemCode(code)); p != nil {
			if p.ID != id || p.Severity != api.SeverityCritical || !slices.Equal(p.Hosts, []string{"db1"}) || !slices.Equal(p.Volumes, []string{"v"}) {
				s.t.Fatalf("want %s: %+v", id, p)
			}
			return time.Since(began)
		}
	}
	s.t.Fatalf("%s has not opened within %v: %s", id, within, PlacedSite{WorldSite: s.WorldSite}.Problems())
	return 0
}

func (s watchedSite) expectNoAlarm(length time.Duration) {
	s.t.Helper()
	for began := time.Now(); time.Since(began) < length; time.Sleep(2 * time.Second) {
		for _, code := range []api.ProblemCode{api.ProblemVolumeStalled, api.ProblemHostCutOff} {
			if p := s.problem(code); p != nil {
				s.t.Fatalf("after %v: %+v", time.Since(began), p)
			}
		}
	}
}

func (s watchedSite) story(id string) (texts []string) {
	events, err := s.owner.Client.ClusterEvents(s.t.Context(), "")
	NoError(s.t, err)
	for _, e := range events.Items {
		if strings.HasPrefix(e.Type, "problem_") && strings.HasPrefix(e.Text, id+": ") {
			texts = append(texts, e.Text)
		}
	}
	return texts
}

func onOneAndThreeNodes(t *testing.T, test func(s watchedSite)) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) { runWatchedSite(t, nodes, test) })
	}
}

// The same host's writes and cached reads go on, and BUSY ends each attempt after 20 s.
func TestHungMissesAreAStall(t *testing.T) {
	onOneAndThreeNodes(t, func(s watchedSite) {
		s.coldData(func() {
			for _, n := range s.Nodes {
				n.HangRequests(objectstore.OpGetRange)
			}
		})
		defer repeat(100*time.Millisecond, func() {
			_ = s.disk.Write(0, make([]byte, 4096), false)
			_, _ = s.disk.Read(0, 4096)
		})()
		began := time.Now()
		defer repeat(time.Second, func() { _, _ = s.disk.Read(coldOffset, coldBytes) })()
		if took := s.expect("volume_stalled:s3", 26*time.Second); took < 20*time.Second {
			s.t.Errorf("the problem opened after only %v", took)
		}
		time.Sleep(70*time.Second - time.Since(began))
		v, err := s.used.Client.Volume(s.t.Context(), "v")
		NoError(s.t, err)
		if d := v.Diagnosis; d.Cause != api.CauseS3 || d.LatencySeconds < 65 || v.Load.WaitSeconds < 65 {
			s.t.Errorf("diagnosis %+v, load %+v", d, v.Load)
		}
		for _, n := range s.Nodes {
			n.Mend()
		}
		time.Sleep(20 * time.Second)
		story := s.story("volume_stalled:s3")
		if len(story) != 2 || !strings.Contains(story[0], "host db1") || !strings.Contains(story[1], "lasted 1m1") {
			s.t.Errorf("a stall of 70 s has left %q", story)
		}
	})
}

func TestCommandsOnAThinLinkAreNoStall(t *testing.T) {
	data := make([]byte, coldBytes)
	_, _ = rand.NewChaCha8([32]byte{2}).Read(data)
	for name, pace := range map[string]func(watchedSite) (command func() error){
		"uplink": func(s watchedSite) func() error {
			NoError(s.t, ErrorOf(s.owner.Client.ChangeVolume(s.t.Context(), "v", api.ChangeVolume{Ack: new("object"), Flush: new("object")})))
			s.Internet.Limit(coldBytes / 40)
			return func() error { return s.disk.Write(0, data, true) }
		},
		"downlink": func(s watchedSite) func() error {
			s.coldData(func() { s.Internet.Limit(coldBytes / 60) })
			return func() error { return ErrorOf(s.disk.Read(coldOffset, coldBytes)) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWatchedSite(t, 3, func(s watchedSite) {
				command := pace(s)
				defer s.Internet.Limit(0)
				defer repeat(0, func() {
					if command() == nil {
						time.Sleep(time.Second)
					}
				})()
				s.expectNoAlarm(28 * time.Second)
				v, err := s.used.Client.Volume(s.t.Context(), "v")
				if err != nil || v.Load.WaitSeconds < 20 {
					s.t.Errorf("the host has not waited: %+v, %v", v.Load, err)
				}
				s.expectNoAlarm(10 * time.Second)
			})
		})
	}
}

func TestRateLimitIsNoStall(t *testing.T) {
	runWatchedSite(t, 3, func(s watchedSite) {
		NoError(s.t, ErrorOf(s.owner.Client.ChangeVolume(s.t.Context(), "v", api.ChangeVolume{MaxBytesPerSecond: new(int64(1 << 20))})))
		for range 8 {
			defer repeat(0, func() { _, _ = s.disk.Read(0, 1<<20) })()
		}
		s.expectNoAlarm(40 * time.Second)
		v, err := s.used.Client.Volume(s.t.Context(), "v")
		if err != nil || v.Load.LatencySeconds < 5 || v.Diagnosis.Cause != api.CauseLimit {
			s.t.Errorf("load %+v, diagnosis %+v, %v", v.Load, v.Diagnosis, err)
		}
	})
}

func TestFailedNodeCutsItsHostOff(t *testing.T) {
	for name, fail := range map[string]func(*SimNode){
		"killed":   (*SimNode).Kill,
		"isolated": func(n *SimNode) { n.Isolate(true) },
		"stopped":  func(n *SimNode) { _ = n.Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			runWatchedSite(t, 3, func(s watchedSite) {
				fail(s.used)
				s.expect("host_cut_off:node", 15*time.Second)
				time.Sleep(4 * time.Minute)
				if p := s.problem(api.ProblemHostDisconnected); p != nil || s.problem(api.ProblemHostCutOff) == nil {
					s.t.Errorf("the problem has become %+v", p)
				}
				NoError(s.t, s.disk.Session.Reconnect(s.Nodes[1]))
				s.expectNoAlarm(4 * time.Second)
				s.disk.Session.Close()
				time.Sleep(time.Second)
				s.expectNoAlarm(4 * time.Second)
			})
		})
	}
}

func TestHostThatHasLoggedOutIsNotCutOff(t *testing.T) {
	runWatchedSite(t, 3, func(s watchedSite) {
		s.disk.Session.Close()
		time.Sleep(500 * time.Millisecond)
		s.used.Kill()
		s.expectNoAlarm(30 * time.Second)
	})
}

func TestDeadPathCutsItsHostOff(t *testing.T) {
	onOneAndThreeNodes(t, func(s watchedSite) {
		s.disk.Session.Host.Suspend(true)
		defer s.disk.Session.Host.Suspend(false)
		s.expect("host_cut_off:network", 26*time.Second)
		time.Sleep(4 * time.Minute) // the session has long been closed
		s.expect("host_cut_off:network", 0)
		err := s.owner.Client.AcknowledgeProblem(s.t.Context(), "host_cut_off:network", api.AcknowledgeProblem{Volumes: []string{"v"}})
		if api.CodeOf(err) != api.CodeInvalid {
			s.t.Errorf("an acknowledgement for one volume: %v", err)
		}
		NoError(s.t, s.owner.Client.AcknowledgeProblem(s.t.Context(), "host_cut_off:network", api.AcknowledgeProblem{}))
		s.expectNoAlarm(10 * time.Second)
	})
}

func TestHostWithAnotherPathIsNotCutOff(t *testing.T) {
	runWatchedSite(t, 3, func(s watchedSite) {
		other, err := s.W.NewHost(Initiator).Login(s.Nodes[1], IQN)
		NoError(s.t, err)
		defer other.Close()
		s.disk.Session.Host.Suspend(true)
		defer s.disk.Session.Host.Suspend(false)
		s.expectNoAlarm(time.Minute)
		s.used.Kill()
		s.expectNoAlarm(20 * time.Second)
	})
}

// A node that neither owns the volume nor has the session shows its load, and the pause of a failover.
func TestEveryNodeChartsWhatHostsSee(t *testing.T) {
	runWatchedSite(t, 3, func(s watchedSite) {
		defer repeat(100*time.Millisecond, func() { _ = s.disk.Write(0, bytes.Repeat([]byte{1}, 4096), true) })()
		time.Sleep(20 * time.Second)
		for range 8 {
			time.Sleep(300 * time.Millisecond)
			c, err := s.Nodes[1].Client.RecentCharts(s.t.Context(), "")
			NoError(s.t, err)
			newest := c.Points[len(c.Points)-1]
			if lag := time.Since(time.Unix(newest.Time, 0)); c.StepSeconds > 2 || lag > 3*time.Second || newest.WriteIOPS < c.Load.WriteIOPS-1 || c.Load.WriteIOPS < 8 {
				s.t.Fatalf("the newest point is %+v, %v ago, and the load %+v", newest, lag, c.Load)
			}
		}
		s.owner.Kill()
		time.Sleep(12 * time.Second)
		c, err := s.Nodes[1].Client.RecentCharts(s.t.Context(), "v")
		NoError(s.t, err)
		pause := slices.MaxFunc(c.Points, func(a, b api.RecentPoint) int { return int(1000 * (a.LongestWaitSeconds - b.LongestWaitSeconds)) })
		hosts, err := s.Nodes[1].Client.Hosts(s.t.Context())
		NoError(s.t, err)
		if pause.LongestWaitSeconds < 1 || c.Load.LatencySeconds < 0.01 || hosts[0].Load.P99LatencySeconds != c.Load.P99LatencySeconds {
			s.t.Errorf("the failover's worst point is %+v, the volume's load %+v, and the host's %+v", pause, c.Load, hosts[0].Load)
		}
	})
}
