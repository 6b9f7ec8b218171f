package fleet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/backoff"
)

// Mode says what a call does when its volume changes owner.
type Mode string

const (
	// Immediate makes one attempt. It is for calls that have a fallback, or run while writes are held.
	Immediate Mode = "immediate"
	// Once waits for a failover if one is possible, and is never repeated after it was sent.
	Once Mode = "once"
	// Repeatable is like Once, but is sent again to the next owner.
	Repeatable Mode = "repeatable"
	// Transfer is Repeatable, and also outlasts back-pressure, and brief losses of quorum or bucket.
	Transfer Mode = "transfer"
	// Wait follows the volume until the context ends. It fails if a failover may have lost writes.
	Wait Mode = "wait"
)

const (
	failoverWait = time.Minute // for a volume to be served again
	refusalTime  = time.Second // a node that does not serve a volume says so sooner
	poll         = 250 * time.Millisecond
)

// AtOwner runs call at the owner of a volume.
func (f *Fleet) AtOwner(ctx context.Context, id uuid.UUID, mode Mode, call Call) (err error) {
	var before api.Volume
	if mode == Wait {
		before, _ = f.Local.Volume(ctx, id.String()) // the call reports a missing volume
	}
	var deadline time.Time // zero until the first failure
	expired := func() bool { return mode != Wait && !deadline.IsZero() && time.Now().After(deadline) }
	for pause := backoff.New(10*time.Millisecond, 2*poll); ; {
		node, term := f.Owner(id)
		follows := !expired() && (f.CanFailOver(id) || (mode == Wait || mode == Transfer) && len(f.Peers()) > 0)
		probed, served := follows && (mode == Once || !deadline.IsZero()), true
		if probed {
			var now api.Volume
			if now, served = f.probe(ctx, id, node); served && mode == Wait {
				if err := checkLoss(before, now); err != nil {
					return err
				}
			}
		}
		kind := transient
		if served {
			began, sent := time.Now(), false
			sent, err = f.send(ctx, id, node, call)
			if kind = classify(err, mode); kind == final || mode == Immediate || mode == Once && sent || ctx.Err() != nil {
				return err
			}
			// The owner's failure stands if it served the volume both before and after the call.
			wasServed := probed || time.Since(began) > refusalTime
			if kind == doubtful && follows {
				_, served = f.probe(ctx, id, node)
				served = served && sent && wasServed
			}
			if _, now := f.Owner(id); kind == doubtful && served && now == term || kind != throttled && expired() {
				return err
			}
		}
		if kind == throttled {
			deadline = time.Time{}
		} else if deadline.IsZero() {
			deadline = time.Now().Add(failoverWait)
		}
		if ended := pause.Wait(ctx); ended != nil {
			return cmp.Or(err, ended)
		}
	}
}

// Ask is AtOwner for a method that takes only the volume.
func Ask[T any](ctx context.Context, f *Fleet, id uuid.UUID, mode Mode, method func(Node, context.Context, string) (T, error)) (out T, err error) {
	err = f.AtOwner(ctx, id, mode, func(ctx context.Context, n Node) (err error) {
		out, err = method(n, ctx, id.String())
		return err
	})
	return out, err
}

// AskWith is Ask for a method that also takes an argument.
func AskWith[A, T any](ctx context.Context, f *Fleet, id uuid.UUID, mode Mode, method func(Node, context.Context, string, A) (T, error), arg A) (T, error) {
	return Ask(ctx, f, id, mode, func(n Node, ctx context.Context, volume string) (T, error) { return method(n, ctx, volume, arg) })
}

// probe reports whether a node is reachable and has finished taking a volume over.
func (f *Fleet) probe(ctx context.Context, id, node uuid.UUID) (v api.Volume, served bool) {
	_, err := f.send(ctx, id, node, func(ctx context.Context, n Node) (err error) {
		v, err = n.Volume(ctx, id.String())
		return err
	})
	return v, err == nil && cache.State(v.State) != cache.StateStandby || api.CodeOf(err) == api.CodeNotFound
}

// send makes one attempt, and reports whether the node may have received it. A machine that loses
// power closes no connection, so the attempt ends when the node is offline and has lost the volume.
func (f *Fleet) send(ctx context.Context, id, node uuid.UUID, call Call) (sent bool, err error) {
	if f.isSelf(node) {
		return true, call(ctx, f.Local)
	}
	calling, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for backoff.Sleep(calling, poll) == nil {
			if owner, _ := f.Owner(id); owner != node && !f.Online(node) {
				cancel()
			}
		}
	}()
	var connected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	err = call(httptrace.WithClientTrace(calling, trace), f.AtNode(node))
	if err != nil && calling.Err() != nil && ctx.Err() == nil {
		unknown := errors.Is(err, api.ErrOutcomeUnknown)
		if err = api.Errorf(api.CodeUnavailable, "node %s is unreachable, and has lost the volume", node); unknown {
			err = fmt.Errorf("%w; %w", err, api.ErrOutcomeUnknown)
		}
	} else if Older(err) { // a 404 would tell the caller that the volume is gone
		v, _ := f.Local.Volume(ctx, id.String())
		err = api.Errorf(api.CodeConflict, "the owner of volume %s %w", cmp.Or(v.Name, id.String()), errOlder).Because(api.ReasonUpgradeIncomplete)
	}
	return connected.Load(), err
}

// EachOwner is a Wait for many volumes, with one call per owner. While an owner is unavailable, it
// starts over with a new list.
func (f *Fleet) EachOwner(ctx context.Context, list func() ([]uuid.UUID, error), call func(context.Context, Node, []uuid.UUID) error) error {
	before, terms := map[uuid.UUID]api.Volume{}, map[uuid.UUID]uint64{}
	for {
		ids, err := list()
		byOwner := map[uuid.UUID][]uuid.UUID{}
		for _, id := range ids {
			node, term := f.Owner(id)
			if _, seen := terms[id]; !seen {
				terms[id] = term
				before[id], _ = f.Local.Volume(ctx, id.String()) // the call reports a missing volume
			}
			byOwner[node] = append(byOwner[node], id)
		}
		calls, calling := errgroup.WithContext(ctx)
		for node, own := range byOwner {
			calls.Go(func() error {
				_, err := f.send(calling, own[0], node, func(ctx context.Context, n Node) error { return call(ctx, n, own) })
				return err
			})
		}
		if err = cmp.Or(err, calls.Wait()); api.CodeOf(err) == api.CodeUnavailable && backoff.Sleep(ctx, poll) == nil {
			continue
		}
		for _, id := range ids {
			if node, term := f.Owner(id); err == nil && node != uuid.Nil && term != terms[id] {
				now, failed := Ask(ctx, f, id, Repeatable, Node.Volume)
				err = cmp.Or(failed, checkLoss(before[id], now))
			}
		}
		return err
	}
}
