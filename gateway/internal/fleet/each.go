package fleet

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/backoff"
)

// These bound a listing's wait for another node, and for one whose lease has expired.
const (
	PeerTimeout    = 2 * time.Second
	expiredTimeout = 300 * time.Millisecond
)

func timeoutFor(online bool) time.Duration {
	if online {
		return PeerTimeout
	}
	return expiredTimeout
}

// Answer is one node's reply.
type Answer[T any] struct {
	Node  api.ClusterNode
	Value T
	Err   error
}

// EachNode asks the other nodes at the same time, and waits briefly. own is this node's answer.
func EachNode[T any](ctx context.Context, f *Fleet, own T, ask func(Node, context.Context) (T, error)) []Answer[T] {
	nodes := f.Nodes(ctx)
	answers := make([]Answer[T], len(nodes))
	ForAll(nodes, len(nodes), func(i int, node api.ClusterNode) {
		if node.Self {
			answers[i] = Answer[T]{node, own, nil}
			return
		}
		ctx, cancel := context.WithTimeout(ctx, timeoutFor(node.Alive))
		defer cancel()
		value, err := ask(f.AtNode(uuid.MustParse(node.ID)), ctx)
		if err != nil && ctx.Err() != nil {
			err = fmt.Errorf("no reply within %s", timeoutFor(node.Alive))
		} else if api.Unreachable(err) {
			err = fmt.Errorf("connection to %s refused", node.Address)
		}
		answers[i] = Answer[T]{node, value, err}
	})
	return answers
}

// Gather merges the lists of all nodes in order of time. fields locates an item's node and time.
func Gather[T any](answers []Answer[[]T], fields func(*T) (node *string, at time.Time)) api.Gathered[T] {
	out := api.Gathered[T]{Items: []T{}, Unreachable: []api.UnreachableNode{}}
	for _, answer := range answers {
		// A node that lacks the route or the volume has no such items.
		if answer.Err != nil && api.CodeOf(answer.Err) != api.CodeNotFound {
			out.Unreachable = append(out.Unreachable, api.UnreachableNode{Node: answer.Node.ID, Error: answer.Err.Error()})
		}
		for _, item := range answer.Value {
			node, _ := fields(&item)
			*node = answer.Node.ID
			out.Items = append(out.Items, item)
		}
	}
	slices.SortStableFunc(out.Items, func(x, y T) int {
		_, first := fields(&x)
		_, second := fields(&y)
		return first.Compare(second)
	})
	return out
}

// Propagate waits briefly until the other nodes have applied all committed changes. It ignores
// failures: the change stands, and a node applies it when it can.
func (f *Fleet) Propagate(ctx context.Context) {
	var asking sync.WaitGroup
	for node, online := range f.Peers() {
		asking.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, timeoutFor(online))
			defer cancel()
			_ = f.AtNode(node).Refresh(ctx)
		})
	}
	asking.Wait()
}

// Online reports whether a node is this one, or holds its lease.
func (f *Fleet) Online(node uuid.UUID) bool { return node == f.Self || f.Peers()[node] }

// OnlinePeers lists the other nodes that hold their lease, in a fixed order.
func (f *Fleet) OnlinePeers() (nodes []uuid.UUID) {
	for node, online := range f.Peers() {
		if online {
			nodes = append(nodes, node)
		}
	}
	slices.SortFunc(nodes, func(a, b uuid.UUID) int { return slices.Compare(a[:], b[:]) })
	return nodes
}

// AtOthers runs a repeatable call on each node that is online, except a volume's owner. It retries
// an unreachable node until that answers or goes offline.
func (f *Fleet) AtOthers(ctx context.Context, id uuid.UUID, call Call) error {
	owner, _ := f.Owner(id)
	for _, node := range append(slices.Collect(maps.Keys(f.Peers())), f.Self) {
		for began, answered := time.Now(), 0; node != owner && f.Online(node); {
			sent, err := f.send(ctx, id, node, call)
			if err == nil {
				break
			} else if sent {
				answered++ // or the connection broke, which the next attempt shows
			}
			if answered == 2 || time.Since(began) > failoverWait || backoff.Sleep(ctx, poll) != nil {
				return fmt.Errorf("node %s: %w", node, err)
			}
		}
	}
	return nil
}

// EachVolume runs up to limit calls of do at a time, and returns the first error. After an error it
// starts no more calls, but lets the running ones finish, so that their outcome is known.
func EachVolume[T any](items []T, limit int, do func(T) error) error {
	calls, failed := errgroup.WithContext(context.Background())
	calls.SetLimit(limit)
	for _, item := range items {
		calls.Go(func() error {
			if failed.Err() != nil {
				return nil
			}
			return do(item)
		})
	}
	return calls.Wait()
}

// ForAll is EachVolume for calls that record their own outcome, so that a failure stops no other.
func ForAll[T any](items []T, limit int, do func(int, T)) {
	var calls errgroup.Group
	calls.SetLimit(limit)
	for i, item := range items {
		calls.Go(func() error {
			do(i, item)
			return nil
		})
	}
	_ = calls.Wait() // no function fails
}
