package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	iscsiclient "github.com/isergate/isergate/iser/initiator"
)

func copyAborted(err error) bool {
	status, ok := errors.AsType[*iscsiclient.StatusError](err)
	return ok && status.Sense.Is(0x0a, 0x0d, 1)
}

// offloadSite is a cluster with a source and a destination volume.
type offloadSite struct {
	PlacedSite
	from, to *SimDisk
	rounds   byte
}

func (s *offloadSite) moveTo(volume string, node int) error {
	return s.Client().MoveVolume(s.W.T.Context(), volume, api.MoveVolume{Node: s.Nodes[node].Cfg.Cluster.Listen, TimeoutSeconds: 60})
}

// mustCopy copies new data through a node, while fault runs. It sends the source no command after that has begun.
func (s *offloadSite) mustCopy(through int, what string, fault func()) {
	t := s.W.T
	t.Helper()
	s.rounds++
	mark := bytes.Repeat([]byte{s.rounds}, 4096)
	NoError(t, s.to.Session.Reconnect(s.Nodes[through]))
	for off := int64(0); off < OffloadBytes; off += 1 << 20 {
		NoError(t, s.from.Write(off, mark, false))
	}
	ended := make(chan struct{})
	go func() { defer close(ended); fault() }()
	err := s.from.CopyTo(s.to)
	<-ended
	if err == nil || copyAborted(err) { // a change of owner aborts a copy that has begun
		err = s.from.CopyTo(s.to)
	}
	if err != nil {
		t.Fatalf("copy through node %d, %s: %v\n%s", through, what, err, s.W.Logs())
	}
	for off := int64(0); off < OffloadBytes; off += 1 << 20 {
		if got, err := s.to.Read(off, len(mark)); err != nil || !bytes.Equal(got, mark) {
			t.Fatalf("copy through node %d, %s: wrong data at %d (%v)", through, what, off, err)
		}
	}
}

func TestExtendedCopyInCluster(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		s := &offloadSite{PlacedSite: PlacedSite{WorldSite: w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3})}}
		for lun, name := range []string{"from", "to"} {
			NoError(t, ErrorOf(s.Client().CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: OffloadBytes, Target: IQN, LUN: &lun})))
		}
		session, err := w.NewHost(Initiator).Login(s.Nodes[0], IQN)
		NoError(t, err)
		attach := func(lun int) *SimDisk {
			d, err := session.Attach(lun)
			NoError(t, err)
			return d
		}
		s.from, s.to = attach(0), attach(1)
		place := func() {
			NoError(t, RetrySimulated(s.Redundant))
			NoError(t, errors.Join(s.moveTo("from", 0), s.moveTo("to", 1)))
		}
		for _, n := range s.Nodes {
			n.SyncDelay.Store(int64(10 * time.Millisecond))
		}
		for through := range s.Nodes {
			for _, volume := range []string{"from", "to"} {
				place()
				s.mustCopy(through, fmt.Sprintf("%q moves", volume), func() {
					if err := s.moveTo(volume, 2); err != nil {
						t.Error(err)
					}
				})
			}
			place()
			victim := s.Nodes[(through+1)%2]
			s.mustCopy(through, victim.Name+" fails", func() {
				time.Sleep(15 * time.Millisecond)
				victim.Crash()
			})
			NoError(t, s.Start())
		}

		NoError(t, errors.Join(s.Client().UnmapLUN(ctx, IQN, 0), s.Client().DeleteVolume(ctx, "from", api.DeleteVolume{})))
		restore := api.RestoreVolume{From: s.Options.Bucket.URL, Volume: "from", NewIdentity: true}
		NoError(t, ErrorOf(s.Client().RestoreVolume(ctx, restore)))
		NoError(t, ErrorOf(s.Client().MapLUN(ctx, IQN, api.MapLUN{Volume: "from", LUN: new(0)})))
		restored, err := s.Client().Volume(ctx, "from")
		NoError(t, err)
		s.from.NAA = restored.NAA
		place()
		if err := s.from.CopyTo(s.to); !copyAborted(err) {
			t.Fatalf("copy from a disk that the host has not scanned: %v, want COPY ABORTED", err)
		}
		s.from = attach(0)
		for through := range s.Nodes {
			s.mustCopy(through, "after a restore", func() {})
		}
	})
}
