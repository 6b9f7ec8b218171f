package cluster

import (
	"context"
	"encoding/binary"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/network/simnet"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/iscsi/pdu"
)

const (
	linuxCommands = 113 // of a session
	linuxTimeout  = 30 * time.Second
	linuxTransfer = 1 << 20
)

// loadedPath is a session that keeps its queue full, as Linux does, and leaves one slot for path checks.
type loadedPath struct {
	*initiator.Session
	name    string
	writers sync.WaitGroup
	waiting atomic.Int32 // commands in flight
	busy    atomic.Int32 // commands that ended with BUSY
	failure atomic.Pointer[error]
}

func newLoadedPath(w *SimWorld, n *SimNode, transport string, isid byte) *loadedPath {
	o := initiator.Options{
		Portal: n.Net.Address(simnet.PortalPort), DialContext: w.Net.NewInterface().DialContext,
		InitiatorName: Initiator, TargetName: IQN, ISID: pdu.ISID{0x80, 5: isid},
		QueueDepth: linuxCommands, PingInterval: time.Second, PingTimeout: 3 * time.Second,
	}
	if transport == "iser" {
		o.ISER = &initiator.ISER{}
	}
	session, err := initiator.Dial(w.T.Context(), o)
	NoError(w.T, err)
	p := &loadedPath{Session: session, name: transport + " to " + n.Name}
	w.T.Cleanup(func() {
		p.Kill()
		p.writers.Wait()
	})
	NoError(w.T, ErrorOf(p.OpenLUN(w.T.Context(), 0)))
	return p
}

// load writes until the session ends. It notes the first result for which multipath fails a path.
func (p *loadedPath) load(ctx context.Context, first uint64) {
	data, err := p.Alloc(linuxTransfer)
	if err != nil {
		p.failure.Store(&err)
		return
	}
	data[0] = 1
	for i := range uint64(linuxCommands - 1) {
		cdb := []byte{0x8a, 12: linuxTransfer / 4096 >> 8, 15: 0}
		binary.BigEndian.PutUint64(cdb[2:], (first+i)*linuxTransfer/4096)
		p.writers.Go(func() {
			for p.Err() == nil {
				began := time.Now()
				p.waiting.Add(1)
				r, err := p.Execute(ctx, 0, cdb, data, nil)
				p.waiting.Add(-1)
				switch {
				case err != nil:
					return
				case time.Since(began) > linuxTimeout:
					p.failure.CompareAndSwap(nil, new(fmt.Errorf("a write took %s", time.Since(began))))
				case r.Status == initiator.Busy:
					p.busy.Add(1)
				case r.Err() != nil:
					p.failure.CompareAndSwap(nil, new(r.Err()))
				}
				time.Sleep(time.Millisecond)
			}
		})
	}
}

// promptly runs an exchange that must not wait behind the writes.
func (p *loadedPath) promptly(t *testing.T, what string, exchange func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	if err := exchange(ctx); err != nil {
		t.Fatalf("%s, %s: %v", p.name, what, err)
	}
}

// check does what multipathd does.
func (p *loadedPath) check(ctx context.Context) error {
	r, err := p.Execute(ctx, 0, make([]byte, 6), nil, nil)
	if err == nil && r.Err() == nil {
		r, err = p.Execute(ctx, 0, []byte{0xa3, 0x0a, 9: 128, 11: 0}, nil, make([]byte, 128))
	}
	if err != nil {
		return err
	}
	return r.Err()
}

// One initiator has sessions over both transports with the owner and with a forwarder.
func TestPathsSurviveWaitingCommands(t *testing.T) {
	loseBuckets := func(s *WorldSite) {
		for _, n := range s.Nodes {
			n.LoseBuckets(time.Minute)
		}
	}
	for _, c := range []struct {
		name   string
		volume api.CreateVolume
		fault  func(*WorldSite)
		served bool // path checks succeed
		busy   bool // writes end with BUSY in time, and with no error
	}{
		{name: "journal room", fault: loseBuckets, served: true, busy: true},
		{name: "bucket", volume: api.CreateVolume{Ack: "object", Flush: "object"}, fault: loseBuckets, served: true, busy: true},
		{name: "rate limit", served: true, fault: func(s *WorldSite) {
			NoError(s.W.T, ErrorOf(s.Client().ChangeVolume(s.W.T.Context(), "v", api.ChangeVolume{MaxIOPS: new(int64(1))})))
		}},
		{name: "lease and owner", fault: func(s *WorldSite) {
			for _, n := range s.Nodes {
				n.Isolate(true)
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				t := w.T
				s := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3, Configure: func(c *config.Config) {
					c.Portals[0].Transport, c.ISER.Memory = config.TransportAuto, 16*units.MiB
				}})
				v := c.volume
				v.Name, v.SizeBytes, v.BlockSize, v.Target, v.LUN = "v", 512<<20, 4096, IQN, new(0)
				NoError(t, ErrorOf(s.Client().CreateVolume(t.Context(), v)))
				time.Sleep(5 * time.Second)
				owner, forwarder := s.OwnerAndOther("v")
				var paths []*loadedPath
				for _, n := range []*SimNode{owner, forwarder} {
					for _, transport := range []string{"tcp", "iser"} {
						paths = append(paths, newLoadedPath(w, n, transport, byte(len(paths))))
					}
				}
				c.fault(s)
				for i, p := range paths {
					p.load(t.Context(), uint64(i*linuxCommands))
				}
				for range 45 {
					time.Sleep(time.Second)
					for _, p := range paths {
						p.promptly(t, "ping", func(ctx context.Context) error { return ErrorOf(p.Ping(ctx, nil)) })
						if c.served {
							p.promptly(t, "path check", p.check)
						}
					}
				}
				for _, p := range paths {
					if p.waiting.Load() < linuxCommands/2 {
						t.Errorf("%s: only %d commands wait", p.name, p.waiting.Load())
					}
					if err := p.failure.Load(); c.busy && err != nil {
						t.Errorf("%s: %v", p.name, *err)
					}
					if c.busy && p.busy.Load() == 0 {
						t.Errorf("%s: no write ended with BUSY", p.name)
					}
				}
				for i := 0; c.served && i < len(paths); i++ {
					paths[i].promptly(t, "logout", paths[i].Logout)
					for _, p := range paths[i+1:] {
						p.promptly(t, "path check after another session's logout", p.check)
					}
				}
			})
		})
	}
}

// A node fetches the missing layers of a map on demand, so even a lookup waits for the bucket.
func TestPathCheckDoesNotWaitForTheBucket(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, b := w.T, w.NewBucket("first")
		w.PrivateExtents = 1
		s := w.NewSite("a", SiteOptions{Bucket: b})
		n := s.Nodes[0]
		d := WorldDisk(n, api.CreateVolume{})
		for i := range int64(8) {
			NoError(t, d.Write(i<<16, StampedBlock(1), false))
		}
		NoError(t, ErrorOf(n.Client.CreateSnapshot(t.Context(), "v", api.CreateSnapshot{Name: "s"})))
		time.Sleep(time.Minute)
		NoError(t, n.Stop())
		dir := filepath.Join(n.Cfg.DataDir, "layers")
		layers, err := n.Disk.ReadDir(dir)
		NoError(t, err)
		for _, f := range layers {
			NoError(t, n.Disk.Remove(filepath.Join(dir, f.Name)))
		}
		s.Link(b).Cut("checkpoint-part/")
		NoError(t, n.Start())
		time.Sleep(10 * time.Second)
		NoError(t, d.Session.Reconnect(n))
		began := time.Now()
		NoError(t, checkPath(d))
		if took := time.Since(began); took > time.Second {
			t.Errorf("TEST UNIT READY took %s", took)
		}
		if d.Command([]byte{0x9e, 0x12, 13: 24, 15: 0}, nil, make([]byte, 24)) == nil {
			t.Error("GET LBA STATUS does not need the bucket, so this test proves nothing")
		}
	})
}
