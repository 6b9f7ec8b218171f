package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/iser/initiator"
)

const (
	// sectorAt is the offset in the volume of the data whose sector breaks.
	sectorAt = 20 << 10
	// drivePause is how long a host may wait for a good copy. Its commands time out after 30 s.
	drivePause = 10 * time.Second
)

var sectorData = bytes.Repeat([]byte("worn"), 1024)

// driveSite has the volume v on its first node, and a host at its last one.
type driveSite struct {
	PlacedSite
	t     *testing.T
	owner *SimNode
}

func runDriveSite(t *testing.T, nodes int, test func(s driveSite)) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := driveSite{t: w.T}
		s.WorldSite = w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: nodes, Init: true})
		s.owner = s.Nodes[0]
		s.Disk = WorldDisk(s.owner, api.CreateVolume{})
		if nodes > 1 {
			s.AwaitSettled()
			NoError(w.T, s.Move(s.owner)) // so that the leader would move it back
		}
		NoError(w.T, s.Disk.Session.Reconnect(s.Nodes[nodes-1]))
		s.Disk.MustFill('a')
		test(s)
	})
}

func (s driveSite) last() *SimNode { return s.Nodes[len(s.Nodes)-1] }

// loseBuckets returns when an upload is failing, so that later writes stay in the journal alone.
func (s driveSite) loseBuckets() {
	for _, n := range s.Nodes {
		n.LoseBuckets(0)
	}
	s.Disk.MustFill('a')
	s.Await("uploads fail", func() bool { return s.last().DescribeVolume("v").DestageFailing != nil })
}

func (s driveSite) mendBuckets() {
	for _, n := range s.Nodes {
		n.Mend()
	}
}

// writeSector writes sectorData, and then more than a node keeps in memory.
func (s driveSite) writeSector() {
	s.t.Helper()
	NoError(s.t, s.Disk.Write(sectorAt-4096, slices.Concat(make([]byte, 4096), sectorData), true))
	for filler := make([]byte, 512<<10); filler[0] < 26; filler[0]++ {
		NoError(s.t, s.Disk.Write(512<<10, filler, false))
	}
}

func (s driveSite) breakSector(n *SimNode) {
	s.t.Helper()
	if n.BreakSectorsWith(sectorData) == 0 {
		s.t.Fatalf("the disk of %s lacks the data", n.Name)
	}
}

func (s driveSite) mustReadSector() {
	s.t.Helper()
	began := time.Now()
	if got, err := s.Disk.Read(sectorAt, len(sectorData)); err != nil || !bytes.Equal(got, sectorData) || time.Since(began) > drivePause {
		s.t.Fatalf("read %.8q after %v: %v\n%s", got, time.Since(began), err, s.W.Logs())
	}
	s.t.Logf("the read took %v", time.Since(began))
}

// mustFailSector also checks that the other blocks are still served.
func (s driveSite) mustFailSector() {
	s.t.Helper()
	_, err := s.Disk.Read(sectorAt, len(sectorData))
	if status, ok := errors.AsType[*initiator.StatusError](err); !ok || !status.Sense.Is(initiator.KeyMediumError, 0x11, 0) {
		s.t.Fatalf("got %v, want an unrecovered read error\n%s", err, s.W.Logs())
	}
	s.Disk.MustHoldAt(s.last(), 'a')
}

func (s driveSite) awaitUploads() {
	s.t.Helper()
	s.Await("the bucket has all data", func() bool { return s.last().DescribeVolume("v").DirtyBytes == 0 })
}

// mustBlameDisk waits for a problem whose text has all parts, and that blames neither bucket nor network.
func (s driveSite) mustBlameDisk(id string, parts ...string) {
	s.t.Helper()
	var problems []api.Problem
	isIt := func(p api.Problem) bool { return strings.HasPrefix(p.ID, id) }
	s.Await(id+" opens", func() bool {
		health, err := s.last().Client.Health(s.t.Context())
		problems = health.Problems
		return err == nil && slices.ContainsFunc(problems, isIt)
	})
	p := problems[slices.IndexFunc(problems, isIt)]
	text := p.Summary + " " + p.Detail + " " + p.Next
	for _, part := range append(parts, "disk", "input/output error") {
		if !strings.Contains(text, part) {
			s.t.Errorf("%q lacks %q", text, part)
		}
	}
	for _, p := range problems {
		misleads := strings.Contains(p.Next, "network") || strings.Contains(p.Next, "Check the store")
		if misleads && p.Code != api.ProblemSinglePath { // the host has one session
			s.t.Errorf("%s advises: %s", p.ID, p.Next)
		}
	}
	if v := s.last().DescribeVolume("v"); v.LastObjectError != "" {
		s.t.Errorf("last bucket error: %s", v.LastObjectError)
	}
}

var sectorBytes = fmt.Sprintf("bytes %d to %d", sectorAt, sectorAt+len(sectorData)-1)

func TestReadOfAnUnreadableSectorWaitsForAGoodCopy(t *testing.T) {
	for name, host := range map[string]int{"on the owner": 0, "forwarded": 2} {
		t.Run(name, func(t *testing.T) {
			runDriveSite(t, 3, func(s driveSite) {
				NoError(s.t, s.Disk.Session.Reconnect(s.Nodes[host]))
				s.loseBuckets()
				s.writeSector()
				s.breakSector(s.owner)
				s.mustReadSector()
				s.Await("the damaged copy is replaced", func() bool { return strings.Contains(s.W.Logs(), "is rebuilt from the other nodes") })
				s.mendBuckets()
				s.awaitUploads()
				s.AwaitSettled()
				NoError(s.t, s.Move(s.owner))
				s.mustReadSector()
			})
		})
	}
}

func TestUploadsGoOnPastAnUnreadableSector(t *testing.T) {
	runDriveSite(t, 3, func(s driveSite) {
		s.loseBuckets()
		s.writeSector()
		s.breakSector(s.owner)
		s.mendBuckets()
		s.awaitUploads()
		if !strings.Contains(s.W.Logs(), sectorBytes) {
			s.t.Errorf("no event names the block\n%s", s.W.Logs())
		}
		s.AwaitSettled()
		s.mustReadSector()
	})
}

// Without the damaged copy, the other one could not serve.
func TestDamagedCopyStaysWhileANodeIsDown(t *testing.T) {
	runDriveSite(t, 3, func(s driveSite) {
		s.Nodes[1].Crash()
		s.loseBuckets()
		s.writeSector()
		s.breakSector(s.owner)
		s.mustReadSector()
		time.Sleep(time.Minute)
		s.Disk.MustFill('b')
		if s.Owns(s.owner) || !s.Holds(s.owner) || !HasProblem(s.t, s.last().Gateway(), "node_impaired:journal_damaged") {
			s.t.Fatalf("%+v, with %s\n%s", s.State().Configurations[0], s.Problems(), s.W.Logs())
		}
		s.mendBuckets()
		s.awaitUploads()
		ProblemBecomes(s.t, s.last().Gateway(), "node_impaired", false)
	})
}

func TestUnreadableSectorOnEveryCopyLosesNothingElse(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			runDriveSite(t, nodes, func(s driveSite) {
				s.loseBuckets()
				s.writeSector()
				for _, n := range s.Nodes {
					s.breakSector(n)
				}
				s.mendBuckets()
				time.Sleep(2 * time.Minute)
				s.mustFailSector()
				s.mustBlameDisk("node_impaired:journal_damaged", sectorBytes)
				NoError(s.t, s.Disk.Write(64<<10, sectorData[:512], true))
				s.Crash()
				NoError(s.t, s.Start())
				time.Sleep(time.Minute)
				NoError(s.t, s.Disk.Session.Reconnect(s.last()))
				s.mustFailSector()

				for _, n := range s.Nodes {
					n.MendDrive()
				}
				s.awaitUploads()
				s.mustReadSector()
				s.Await("no problem is open", func() bool { return s.Problems() == "" })
			})
		})
	}
}

func TestUnreadableSectorUnderUploadedDataIsFetchedAgain(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			runDriveSite(t, nodes, func(s driveSite) {
				s.writeSector()
				s.awaitUploads()
				s.breakSector(s.owner)
				before := s.last().DescribeVolume("v")
				s.mustReadSector()
				time.Sleep(30 * time.Second)
				if v := s.last().DescribeVolume("v"); v.Epoch != before.Epoch || v.Cache.MissBytes == before.Cache.MissBytes || s.Problems() != "" {
					s.t.Errorf("the volume was %+v, and is %+v, with %s", before, v, s.Problems())
				}
			})
		})
	}
}

func TestUnreadableMapIsRebuilt(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			runDriveSite(t, nodes, func(s driveSite) {
				NoError(s.t, s.Disk.Write(sectorAt, sectorData, true))
				NoError(s.t, s.owner.Client.Drain(s.t.Context()))
				NoError(s.t, s.Stop()) // the pages leave memory
				s.owner.BreakMaps()
				NoError(s.t, s.Start())
				NoError(s.t, RetrySimulated(func() error { return s.Disk.Session.Reconnect(s.last()) }))
				if nodes > 1 {
					s.AwaitSettled()
					_ = s.Move(s.owner) // it fails if the node finds the damage first
				} else {
					if got, err := s.Disk.Read(sectorAt, len(sectorData)); err == nil {
						s.t.Fatalf("read %.8q without a map", got)
					}
					s.mustBlameDisk("volume_not_served", "restart")
					NoError(s.t, errors.Join(s.Stop(), s.Start(), s.Disk.Session.Reconnect(s.last())))
				}
				s.mustReadSector()
				if !strings.Contains(s.W.Logs(), "a page cannot be read") {
					s.t.Error("the map was never read")
				}
				s.Await("no problem is open", func() bool { return s.Problems() == "" })
			})
		})
	}
}

// mustWorkThrough has a fault begin while a host reads, writes and flushes. No command may fail.
func (s driveSite) mustWorkThrough(fault func()) {
	for _, n := range s.Nodes {
		n.SyncDelay.Store(int64(20 * time.Millisecond)) // the fault finds writes in flight
	}
	var load sync.WaitGroup
	end := time.Now().Add(4 * time.Second) // longer than a lease
	repeat := func(what string, command func(stamp uint32) error) {
		load.Go(func() {
			for stamp, again := uint32(1), true; again; stamp++ {
				began := time.Now()
				if again = began.Before(end); !again {
					stamp = 0
				}
				if err := command(stamp); err != nil || time.Since(began) > drivePause {
					s.t.Errorf("%s, after %v: %v", what, time.Since(began), err)
					return
				} else if time.Since(began) > time.Second {
					s.t.Logf("%s took %v", what, time.Since(began))
				}
				time.Sleep(7 * time.Millisecond)
			}
		})
	}
	for _, off := range []int64{64 << 10, 128 << 10} {
		repeat("a write and its read", func(stamp uint32) error {
			if err := s.Disk.Write(off, StampedBlock(stamp), stamp%2 == 0); err != nil {
				return err
			}
			got, err := s.Disk.Read(off, ModelBlock)
			if err == nil && !bytes.Equal(got, StampedBlock(stamp)) {
				err = fmt.Errorf("read %x after write %d", got[:4], stamp)
			}
			return err
		})
	}
	repeat("a flush", func(uint32) error { return s.Disk.Flush() })
	repeat("a read of the disk", func(uint32) error { return ErrorOf(s.Disk.Read(sectorAt, len(sectorData))) })
	time.Sleep(102 * time.Millisecond)
	fault()
	if load.Wait(); s.t.Failed() {
		s.t.Fatal(s.W.Logs())
	}
}

func TestFailedDriveOnlyPausesHosts(t *testing.T) {
	breakJournal := func(n *SimNode) { n.BreakFiles("/journal/") }
	for name, c := range map[string]struct {
		fault   func(*SimNode)
		host    int
		problem string
	}{
		"whole drive":           {(*SimNode).KillDrive, 2, "node_down"},
		"Raft log":              {(*SimNode).BreakRaftLog, 2, "node_down"},
		"journal, forwarded":    {breakJournal, 2, "node_impaired:disk_failed"},
		"journal, on the owner": {breakJournal, 0, "node_impaired:disk_failed"},
	} {
		t.Run(name, func(t *testing.T) {
			runDriveSite(t, 3, func(s driveSite) {
				s.loseBuckets()
				s.writeSector()
				NoError(s.t, s.Disk.Session.Reconnect(s.Nodes[c.host]))
				s.mustWorkThrough(func() { c.fault(s.owner) })
				s.mendBuckets()
				time.Sleep(30 * time.Second)
				s.mustBlameDisk(c.problem)
				s.Disk.MustHoldAt(s.Nodes[1], 'a')

				_ = s.owner.Stop() // it reports the failed disk
				s.owner.MendDrive()
				s.owner.BrokenFiles.Store(nil)
				NoError(s.t, s.owner.Start())
				s.AwaitSettled()
				s.mustReadSector()
			})
		})
	}
}

// The node will never learn of the next owner, so its hosts must use another path, as after a crash.
func TestNodeWithADeadDriveEndsWaitingSessions(t *testing.T) {
	runDriveSite(t, 3, func(s driveSite) {
		NoError(s.t, s.Disk.Session.Reconnect(s.owner))
		s.owner.KillDrive()
		began := time.Now()
		err := s.Disk.Write(0, sectorData, true)
		if _, answered := errors.AsType[*initiator.StatusError](err); err == nil || answered || time.Since(began) > drivePause {
			s.t.Fatalf("after %v: %v, want the end of the session", time.Since(began), err)
		}
		NoError(s.t, s.Disk.Session.Reconnect(s.last()))
		s.Disk.MustFill('b')
	})
}

func TestDeadDriveOfASingleNodeFailsCommandsAtOnce(t *testing.T) {
	runDriveSite(t, 1, func(s driveSite) {
		s.owner.KillDrive()
		began := time.Now()
		for _, err := range []error{s.Disk.Write(0, sectorData, true), s.Disk.Flush(), ErrorOf(s.Disk.Read(0, 4096))} {
			if status, ok := errors.AsType[*initiator.StatusError](err); !ok || status.Sense.Key != initiator.KeyMediumError || time.Since(began) > time.Second {
				s.t.Errorf("after %v: %v, want MEDIUM ERROR", time.Since(began), err)
			}
		}
		s.mustBlameDisk("volume_not_served")
		_ = s.owner.Stop() // it reports the failed disk
		s.owner.MendDrive()
		NoError(s.t, s.owner.Start())
		s.Disk.MustHoldAt(s.owner, 'a')
	})
}

func TestNodeThatCannotSaveItsMapsHandsOver(t *testing.T) {
	runDriveSite(t, 3, func(s driveSite) {
		s.owner.BreakFiles("/maps/")
		for range 3 { // fills a segment, whose release needs a save
			s.writeSector()
		}
		s.mustBlameDisk("node_impaired:disk_failed", "maps")
		s.Await("another node owns the volume", func() bool { return !s.Owns(s.owner) })
		s.mustReadSector()
	})
}

func TestDriveThatReadsSlowlyIsAvoided(t *testing.T) {
	runDriveSite(t, 3, func(s driveSite) {
		s.writeSector()
		for _, n := range s.Nodes {
			n.SlowReads(300 * time.Millisecond)
		}
		if time.Sleep(time.Minute); !s.Owns(s.owner) || s.Problems() != "" {
			s.t.Fatalf("equally slow drives: %s\n%s", s.Problems(), s.W.Logs())
		}
		for _, n := range s.Nodes {
			n.MendDrive()
		}
		time.Sleep(20 * time.Second)
		s.owner.SlowReads(3 * time.Second)
		time.Sleep(90 * time.Second)
		began := time.Now()
		s.mustReadSector()
		if p := ProblemOf(s.t, s.last().Gateway(), api.ProblemNodeSlow); time.Since(began) > time.Second || p == nil || !strings.Contains(p.Summary, "a disk read took 3s") {
			s.t.Fatalf("the read took %v, and the problem is %+v", time.Since(began), p)
		}
		s.owner.MendDrive()
		s.AwaitSettled()
	})
}

// An operator follows the problem's advice, and no host has read the blocks before.
func TestSingleNodeListsAllUnreadableBlocks(t *testing.T) {
	runDriveSite(t, 1, func(s driveSite) {
		const secondAt = 300 << 10
		s.loseBuckets()
		NoError(s.t, s.Disk.Write(secondAt, sectorData, true))
		s.writeSector() // in the same object
		s.breakSector(s.owner)
		s.mendBuckets()
		time.Sleep(2 * time.Minute)
		s.mustBlameDisk("node_impaired:journal_damaged", sectorBytes, fmt.Sprint("bytes ", secondAt), "--lost")

		s.Disk.Session.Close()
		time.Sleep(time.Second)
		NoError(s.t, s.Client().DeleteTarget(s.t.Context(), IQN))
		NoError(s.t, s.Client().DeleteVolume(s.t.Context(), "v", api.DeleteVolume{Lost: true}))
		s.Await("no problem is open", func() bool { return s.Problems() == "" })
	})
}
