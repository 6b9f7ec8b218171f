package demo

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/objectstore/backoff"
)

const initiatorName = "iqn.2026-11.io.isergate:demo-host"

// paths is a disk over iSER. A Multipath logs in only at the owner, so idle sessions give the host
// a path to every node, as Linux would have and as the health checks expect.
type paths struct {
	*initiator.Multipath
	stop context.CancelFunc
	idle sync.WaitGroup
}

func (h *host) connect(ctx context.Context, a api.Attachment) error {
	if len(a.Portals) < nodeCount || a.CHAP == nil {
		return errors.New("the disk does not have a portal on each node")
	}
	options := func(portal api.Path) initiator.Options {
		return initiator.Options{
			Portal: portal.Address, InitiatorName: initiatorName, TargetName: a.Target, ISER: new(initiator.ISER), QueueDepth: 4,
			CHAP: &initiator.CHAP{User: a.CHAP.User, Secret: a.CHAP.Secret},
		}
	}
	m, err := initiator.DialMultipath(ctx, options(a.Portals[0]), a.LUN)
	if err != nil {
		return err
	}
	life, stop := context.WithCancel(context.WithoutCancel(ctx))
	p := &paths{Multipath: m, stop: stop}
	for _, portal := range a.Portals {
		p.idle.Go(func() { stayLoggedIn(life, options(portal), a.LUN) })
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

// Close logs out of all nodes.
func (p *paths) Close() {
	p.stop()
	p.Multipath.Close()
	p.idle.Wait()
}

func stayLoggedIn(ctx context.Context, o initiator.Options, lun uint16) {
	for {
		if s, err := initiator.Dial(ctx, o); err == nil {
			_, _ = s.OpenLUN(ctx, lun) // a path counts only once it has carried a command
			select {
			case <-s.Done():
			case <-ctx.Done():
			}
			s.Close()
		}
		if backoff.Sleep(ctx, time.Second) != nil {
			return
		}
	}
}
