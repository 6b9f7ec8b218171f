package demo

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/objectstore/backoff"
)

const initiatorName = "iqn.2026-11.io.isergate:demo-host"

// paths is a disk over iSER, with a session at every node. Like Linux's multipath, it repeats a failed
// command on another path at once. That node then holds it through a failover, and so times the pause.
type paths struct {
	units    []atomic.Pointer[initiator.LUN] // nil while a path is down
	turn     atomic.Uint32
	stop     context.CancelFunc
	sessions sync.WaitGroup
}

func (h *host) connect(ctx context.Context, a api.Attachment) error {
	if len(a.Portals) < nodeCount || a.CHAP == nil {
		return errors.New("the disk does not have a portal on each node")
	}
	life, stop := context.WithCancel(context.WithoutCancel(ctx))
	p := &paths{units: make([]atomic.Pointer[initiator.LUN], len(a.Portals)), stop: stop}
	var failures []error
	for i, portal := range a.Portals {
		o := initiator.Options{
			Portal: portal.Address, InitiatorName: initiatorName, TargetName: a.Target, ISER: new(initiator.ISER), QueueDepth: 4,
			CHAP: &initiator.CHAP{User: a.CHAP.User, Secret: a.CHAP.Secret}, PingInterval: time.Second, PingTimeout: 4 * time.Second,
		}
		unit, err := logIn(ctx, o, a.LUN)
		if err != nil {
			failures = append(failures, err)
		}
		p.units[i].Store(unit)
		p.sessions.Go(func() { stayLoggedIn(life, &p.units[i], o, a.LUN) })
	}
	if len(failures) == len(a.Portals) {
		p.Close()
		return errors.Join(failures...)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.disk = p
	return nil
}

func (h *host) disconnect() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.disk != nil {
		h.disk.Close()
	}
	h.disk, h.busy = nil, false
}

func (p *paths) Read(ctx context.Context, lba uint64, data []byte) error {
	return p.do(ctx, func(unit *initiator.LUN) error { return unit.Read(ctx, lba, data) })
}

func (p *paths) Write(ctx context.Context, lba uint64, data []byte, fua bool) error {
	return p.do(ctx, func(unit *initiator.LUN) error { return unit.Write(ctx, lba, data, fua) })
}

// do uses the paths in turn, until one of them has answered a command.
func (p *paths) do(ctx context.Context, command func(*initiator.LUN) error) error {
	for {
		for range p.units {
			if unit := p.units[int(p.turn.Add(1))%len(p.units)].Load(); unit != nil {
				if err := command(unit); !pathFailed(err) {
					return err
				}
			}
		}
		if err := backoff.Sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

func pathFailed(err error) bool {
	if status, answered := errors.AsType[*initiator.StatusError](err); answered {
		const notReadyYet = 0x04 // the additional sense code of the ALUA states
		return status.Sense.Key == initiator.KeyNotReady && status.Sense.ASC == notReadyYet
	}
	return errors.Is(err, initiator.ErrConnection) || errors.Is(err, initiator.ErrClosed)
}

// Close logs out of all nodes.
func (p *paths) Close() {
	p.stop()
	p.sessions.Wait()
}

func logIn(ctx context.Context, o initiator.Options, lun uint16) (*initiator.LUN, error) {
	s, err := initiator.Dial(ctx, o)
	if err != nil {
		return nil, err
	}
	unit, err := s.OpenLUN(ctx, lun)
	if err != nil {
		s.Close()
		return nil, err
	}
	return unit, nil
}

func stayLoggedIn(ctx context.Context, path *atomic.Pointer[initiator.LUN], o initiator.Options, lun uint16) {
	for {
		if unit := path.Load(); unit != nil {
			select {
			case <-unit.Session().Done():
			case <-ctx.Done():
			}
			path.Store(nil)
			unit.Session().Close()
		}
		if backoff.Sleep(ctx, time.Second) != nil {
			return
		}
		unit, _ := logIn(ctx, o, lun) // the node may be down
		path.Store(unit)
	}
}
