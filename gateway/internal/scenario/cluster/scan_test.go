package cluster

import (
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// scanned is what Linux keeps of a scan.
type scanned struct {
	bytes                int64
	readOnly, writeCache bool
}

// rescan sends those commands of a Linux rescan that need the owner. None may fail or time out.
func rescan(t *testing.T, d *SimDisk) scanned {
	t.Helper()
	capacity, header, caching := make([]byte, 32), make([]byte, 4), make([]byte, 32)
	NoError(t, d.Command([]byte{0x9e, 0x10, 13: 32, 15: 0}, nil, capacity))
	NoError(t, d.Command([]byte{0x1a, 0, 0x3f, 0, 4, 0}, nil, header))
	NoError(t, d.Command([]byte{0x1a, 0, 0x08, 0, 32, 0}, nil, caching))
	blocks, blockSize := binary.BigEndian.Uint64(capacity)+1, binary.BigEndian.Uint32(capacity[8:])
	return scanned{int64(blocks) * int64(blockSize), header[2]&0x80 != 0, caching[4+8+2]&0x04 != 0}
}

func wantScan(t *testing.T, d *SimDisk, want scanned) {
	t.Helper()
	if got := rescan(t, d); got != want {
		t.Fatalf("the scan found %+v, want %+v", got, want)
	}
}

func checkPath(d *SimDisk) error { return d.Command(make([]byte, 6), nil, nil) }

func TestScanOfANodeWithoutQuorum(t *testing.T) {
	const small, large = 1 << 20, 4 << 20
	for _, c := range []struct {
		name string
		node int // the first one owns the volume
		size int64
	}{{"forwarder", 1, small}, {"forwarder misses a resize", 1, large}, {"owner misses a resize", 0, large}} {
		t.Run(c.name, func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				t, s := w.T, NewPlacedSite(w, "xyz")
				cut, d := s.Nodes[c.node], s.Disk
				NoError(t, d.Session.Reconnect(cut))
				before := rescan(t, d)

				cut.Isolate(true)
				if got := rescan(t, d); got.bytes != small || got.readOnly {
					t.Fatalf("the scan found %+v", got)
				}
				NoError(t, RetrySimulated(func() error {
					return ErrorOf(s.Nodes[2].Client.ChangeVolume(t.Context(), "v", api.ChangeVolume{SizeBytes: &c.size}))
				}))
				wantScan(t, d, scanned{bytes: small, writeCache: true})
				if checkPath(d) == nil {
					t.Error("the path counts as working")
				}
				_, err := w.NewHost(Initiator+"2").Login(cut, IQN)
				if err == nil || !strings.Contains(err.Error(), "0301") {
					t.Errorf("a login without a quorum: %v", err)
				}

				cut.Isolate(false)
				time.Sleep(30 * time.Second)
				if ended := checkPath(d) != nil; ended != (c.size > small) {
					t.Fatalf("the session has ended: %t", ended)
				}
				NoError(t, d.Session.Reconnect(cut))
				wantScan(t, d, scanned{bytes: c.size, writeCache: before.writeCache})
				d.MustHoldAt(cut, 'a')
			})
		})
	}
}

func TestScanOfAVolumeWithoutOwner(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, NewPlacedSite(w, "xyw")
		s.Nodes[1].Crash()
		time.Sleep(10 * time.Second)
		s.Disk.MustFill('b')
		NoError(t, s.Nodes[0].Client.Drain(t.Context()))
		time.Sleep(10 * time.Second)
		s.Nodes[1].LoseBuckets(0) // so that it cannot catch up
		s.Nodes[0].Crash()
		NoError(t, s.Nodes[1].Start())
		var session *SimSession
		NoError(t, RetrySimulated(func() (err error) {
			session, err = w.NewHost(Initiator+"2").Login(s.Nodes[1], IQN)
			return err
		}))
		d, err := session.Attach(0)
		NoError(t, err)
		wantScan(t, d, scanned{bytes: 1 << 20, writeCache: true})
		if _, err := d.Read(0, 4096); err == nil {
			t.Error("the volume is served")
		}
	})
}

func TestLoginOutlastsAShortLossOfQuorum(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, NewPlacedSite(w, "xyz")
		cut := s.Nodes[1]
		cut.Isolate(true)
		s.Await("the lease ends", func() bool { return !cut.Gateway().Parts.Member.Raft.Lease().Holds(time.Now()) })
		time.AfterFunc(time.Second, func() { cut.Isolate(false) })
		began := time.Now()
		s.Disk.MustHoldAt(cut, 'a')
		if time.Since(began) < time.Second {
			t.Error("the node served without a quorum")
		}
	})
}
