package gateway

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	iscsiclient "github.com/isergate/isergate/iser/initiator"
)

// offloadBytes takes several steps of a copy.
const offloadBytes = 3 << 20

// copyTo sends one EXTENDED COPY to the destination.
func (d *simDisk) copyTo(to *simDisk) error {
	list := []byte{1: 0x18, 3: 64, 11: 28, 15: 0}
	for _, disk := range []*simDisk{d, to} {
		naa, _ := hex.DecodeString(disk.naa)
		list = slices.Concat(list, []byte{0xe4, 4: 1, 3, 0, 16}, naa, make([]byte, 8))
	}
	list = binary.BigEndian.AppendUint16(append(list, 2, 0, 0, 24, 0, 0, 0, 1, 0, 0), uint16(offloadBytes/d.blockSize))
	list = append(list, make([]byte, 16)...)
	return to.command([]byte{0x83, 13: byte(len(list)), 15: 0}, list, nil)
}

func copyAborted(err error) bool {
	status, ok := errors.AsType[*iscsiclient.StatusError](err)
	return ok && status.Sense.Is(0x0a, 0x0d, 1)
}

// offloadSite is a cluster with a source and a destination volume.
type offloadSite struct {
	placedSite
	from, to *simDisk
	rounds   byte
}

func (s *offloadSite) moveTo(volume string, node int) error {
	return s.client().MoveVolume(s.w.t.Context(), volume, api.MoveVolume{Node: s.nodes[node].cfg.Cluster.Listen, TimeoutSeconds: 60})
}

// mustCopy copies new data through a node, while fault runs. It sends the source no command after that has begun.
func (s *offloadSite) mustCopy(through int, what string, fault func()) {
	t := s.w.t
	t.Helper()
	s.rounds++
	mark := bytes.Repeat([]byte{s.rounds}, 4096)
	noError(t, s.to.session.reconnect(s.nodes[through]))
	for off := int64(0); off < offloadBytes; off += 1 << 20 {
		noError(t, s.from.write(off, mark, false))
	}
	ended := make(chan struct{})
	go func() { defer close(ended); fault() }()
	err := s.from.copyTo(s.to)
	<-ended
	if err == nil || copyAborted(err) { // a change of owner aborts a copy that has begun
		err = s.from.copyTo(s.to)
	}
	if err != nil {
		t.Fatalf("copy through node %d, %s: %v\n%s", through, what, err, s.w.logs())
	}
	for off := int64(0); off < offloadBytes; off += 1 << 20 {
		if got, err := s.to.read(off, len(mark)); err != nil || !bytes.Equal(got, mark) {
			t.Fatalf("copy through node %d, %s: wrong data at %d (%v)", through, what, off, err)
		}
	}
}

func TestExtendedCopyInCluster(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, ctx := w.t, w.t.Context()
		s := &offloadSite{placedSite: placedSite{worldSite: w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 3})}}
		for lun, name := range []string{"from", "to"} {
			noError(t, errorOf(s.client().CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: offloadBytes, Target: iqn, LUN: &lun})))
		}
		session, err := w.newHost(initiator).login(s.nodes[0], iqn)
		noError(t, err)
		attach := func(lun int) *simDisk {
			d, err := session.attach(lun)
			noError(t, err)
			return d
		}
		s.from, s.to = attach(0), attach(1)
		place := func() {
			noError(t, retrySimulated(s.redundant))
			noError(t, errors.Join(s.moveTo("from", 0), s.moveTo("to", 1)))
		}
		for _, n := range s.nodes {
			n.syncDelay.Store(int64(10 * time.Millisecond))
		}
		for through := range s.nodes {
			for _, volume := range []string{"from", "to"} {
				place()
				s.mustCopy(through, fmt.Sprintf("%q moves", volume), func() {
					if err := s.moveTo(volume, 2); err != nil {
						t.Error(err)
					}
				})
			}
			place()
			victim := s.nodes[(through+1)%2]
			s.mustCopy(through, victim.name+" fails", func() {
				time.Sleep(15 * time.Millisecond)
				victim.crash()
			})
			noError(t, s.start())
		}

		noError(t, errors.Join(s.client().UnmapLUN(ctx, iqn, 0), s.client().DeleteVolume(ctx, "from", api.DeleteVolume{})))
		restore := api.RestoreVolume{From: s.options.bucket.url, Volume: "from", NewIdentity: true}
		noError(t, errorOf(s.client().RestoreVolume(ctx, restore)))
		noError(t, errorOf(s.client().MapLUN(ctx, iqn, api.MapLUN{Volume: "from", LUN: new(0)})))
		restored, err := s.client().Volume(ctx, "from")
		noError(t, err)
		s.from.naa = restored.NAA
		place()
		if err := s.from.copyTo(s.to); !copyAborted(err) {
			t.Fatalf("copy from a disk that the host has not scanned: %v, want COPY ABORTED", err)
		}
		s.from = attach(0)
		for through := range s.nodes {
			s.mustCopy(through, "after a restore", func() {})
		}
	})
}
