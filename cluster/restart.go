package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/identity"
	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/internal/network"
	"github.com/isergate/isergate/objectstore/backoff"
)

// A restarted process ends the lease of its predecessor. DESIGN.md explains how it knows that the
// predecessor is dead, under "Restarts".

// holderPath is the file in which a process with a lease names its lock on the Raft log.
func holderPath(dir string, server uuid.UUID) string {
	return filepath.Join(serverDir(dir, server), "holder")
}

// lockName identifies the lock on a Raft log. A copy of the log has another name, on any machine.
func lockName(dir string, server uuid.UUID) ([]byte, error) {
	var file syscall.Stat_t
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err == nil {
		err = syscall.Stat(logPath(dir, server), &file)
	}
	if err == nil && len(boot) == 0 {
		err = errors.New("the kernel has no boot ID")
	}
	return fmt.Appendf(nil, "%d %d %s", file.Dev, file.Ino, boot), err
}

// recordHolder needs no sync, because the record is void after a reboot.
func (m *Member) recordHolder() {
	if m.lock == nil {
		return
	}
	if err := os.WriteFile(holderPath(m.opt.Dir, m.identity().Server), m.lock, 0o600); err != nil {
		m.opt.Logger.Debug("after a crash, the lease will have to expire", "err", err)
	}
}

func (m *Member) forgetHolder() {
	if err := os.Remove(holderPath(m.opt.Dir, m.identity().Server)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.opt.Logger.Warn("cannot remove the record of the lease's holder", "err", err)
	}
}

// ReleaseLease ends the lease of a crashed process that ran from the same directory, so that other
// nodes take its volumes over at once. Call it before Open, and before any slow recovery. It uses
// Dir, Listen, Operator and Heartbeat, and waits for an election only if a majority is running.
// If it returns false, the lease expires or is renewed as usual.
func ReleaseLease(ctx context.Context, o Options) (released bool, err error) {
	o.ensureDefaults()
	id, err := load(o.Dir)
	if err != nil {
		return false, err
	}
	holder, _ := os.ReadFile(holderPath(o.Dir, id.Server)) // an unreadable record equals no name
	if lock, err := lockName(o.Dir, id.Server); err != nil || !bytes.Equal(lock, holder) {
		return false, err
	}
	left, err := Inspect(o.Dir) // takes that lock, so it fails while the holder lives
	if err != nil {
		return false, err
	}
	lease := left.State.Lease(id.Node)
	if lease == nil || lease.Expired || !gainsByFailover(left.State, id.Node) {
		return false, nil
	}
	c := meta.Command{ID: uuid.New(), By: id.Node, After: left.State.Index, Expire: &meta.Expire{Node: id.Node, Revision: lease.Revision}}
	if err := submit(ctx, &o, id, left.Voters, &c); err != nil {
		return false, err
	}
	_ = backoff.Sleep(ctx, o.tick()) // the leader must see the expiry before the next renewal
	return true, nil
}

// gainsByFailover reports whether a node owns a volume that another one can take over, and none that
// may have acknowledged writes in this node's journal alone. A quick restart preserves those.
func gainsByFailover(s *meta.State, node uuid.UUID) (gains bool) {
	for i, c := range s.Configurations {
		if c.Owner != node {
			continue
		}
		if p := s.Volumes[i].Policy; p.Ack < cache.Quorum || p.OnUnmet == cache.Degrade {
			return false
		}
		gains = gains || s.DefaultSuccessor(c) != uuid.Nil
	}
	return gains
}

// submit has a command decided for a member that is not open. It does not know the leader, so it
// asks all other voters.
func submit(ctx context.Context, o *Options, id *identity.Identity, voters []uuid.UUID, c *meta.Command) error {
	text, err := c.Encode()
	if err != nil {
		return err
	}
	shown, err := credentials(o, id)
	if err != nil {
		return err
	}
	dial := o.dial
	if dial == nil {
		dial = network.At(o.Listen).DialContext
	}
	ctx, cancel := context.WithTimeout(ctx, 3*o.Heartbeat)
	peers := newCaller(ctx, func(ctx context.Context, node uuid.UUID) (net.Conn, error) {
		return link.DialNode(network.WithSmallSegments(ctx), dial, shown, node, protocolName(id.Group, "call"))
	})
	defer peers.client.CloseIdleConnections()
	defer cancel()
	others := slices.DeleteFunc(slices.Clone(voters), func(node uuid.UUID) bool { return node == id.Node })
	for {
		decision, running := peers.offer(ctx, others, text)
		if decision != nil {
			return decision.err()
		}
		if running <= len(voters)/2 || backoff.Sleep(ctx, o.tick()) != nil {
			return ErrUnavailable
		}
	}
}

// offer sends a command to several nodes at once. It returns the leader's decision, or else how many
// of them have answered.
func (c *caller) offer(ctx context.Context, nodes []uuid.UUID, command []byte) (decision *answer, running int) {
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan *answer, len(nodes))
	for _, node := range nodes {
		calls.Go(func() {
			a := new(answer)
			if c.post(ctx, node, "/command", command, a) != nil {
				a = nil
			}
			answers <- a
		})
	}
	for range nodes {
		switch a := <-answers; {
		case a == nil:
		case a.Later == "" && a.Unsure == "":
			return a, 0
		default:
			running++
		}
	}
	return nil, running
}
