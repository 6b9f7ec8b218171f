package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/devcluster"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/sitesetup"
	"github.com/isergate/isergate/objectstore/backoff"
)

type step struct {
	name, purpose string
	run           func(*site, context.Context, io.Writer) error
}

var steps = []step{
	{"kill", "Kill the node that serves the disk.", (*site).kill},
	{"revert", "Overwrite part of the disk, and get it back as it was.", (*site).revert},
	{"rebuild", "Destroy all three nodes, and rebuild the site from the bucket alone.", (*site).rebuild},
}

// Steps returns the names of the steps. They can be repeated, and taken in any order.
func Steps() (names []string) {
	for _, s := range steps {
		names = append(names, s.name)
	}
	return names
}

// refusal is the error of a step that has broken nothing yet. Any other error ends the demo, because
// the disk's content may then be unknown.
type refusal struct{ error }

// take runs a step, and then compares the whole disk with what the host has written.
func (s *site) take(ctx context.Context, name string, w io.Writer) error {
	i := slices.Index(Steps(), name)
	if i < 0 {
		return refusal{fmt.Errorf("unknown step %q", name)}
	}
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	s.turn.Lock()
	defer s.turn.Unlock()
	if err := s.checkUntouched(ctx); err != nil {
		return refusal{err}
	}
	if err := s.followOperator(ctx); errors.Is(err, errDetached) {
		return refusal{err}
	} else if err != nil {
		return err
	}
	if err := s.host.failed(); err != nil { // runHost judges it
		return refusal{err}
	}
	if slices.ContainsFunc(s.cluster.Nodes, func(n *devcluster.Node) bool { return n.Serving(ctx) != nil }) {
		fmt.Fprintln(w, "Bringing all nodes back first...")
	}
	if err := s.prepare(ctx); err != nil {
		return refusal{err}
	}
	if err := steps[i].run(s, ctx, w); err != nil {
		return err
	}
	if err := s.host.verify(ctx); err != nil {
		return err
	}
	s.host.setBusy(true)
	fmt.Fprintf(w, "The data is right: the host has read its %d MiB back over iSER, and every byte matches.\n", diskMiB)
	return nil
}

// checkUntouched fails if the user has changed something that the steps need. While the first node is
// down, it finds nothing.
func (s *site) checkUntouched(ctx context.Context) error {
	v, err := s.first().API.Volume(ctx, volume)
	switch {
	case api.CodeOf(err) == api.CodeNotFound:
		return fmt.Errorf("the steps need the volume %s: give it that name again, or restart the demo", volume)
	case err != nil:
		return nil
	case v.History.Seconds == 0 || v.Policy.Ack == "memory" || v.Policy.Ack == "local":
		return fmt.Errorf(`the steps need history and replicated writes: run "isergate volume set %s --history 10min --durability standard"`, volume)
	}
	c, err := s.first().API.Cluster(ctx)
	outOfService := func(n api.ClusterNode) bool { return n.MaintenanceUntil != nil || n.State == api.NodeDraining }
	if err == nil && len(slices.DeleteFunc(c.Nodes, outOfService)) != nodeCount {
		return errors.New("the steps need all three nodes in service: end any maintenance or drain, or restart the demo")
	}
	return nil
}

func (s *site) kill(ctx context.Context, w io.Writer) error {
	victim, err := s.owner(ctx, nil)
	if err == nil && victim == s.first() { // its dashboard should show the failover
		victim = s.cluster.Nodes[1]
		err = s.moveTo(ctx, victim)
	}
	if err != nil {
		return refusal{err}
	}
	if err := s.host.commit(ctx); err != nil {
		return err
	}
	fmt.Fprintf(w, "The disk is served by %s, and the host is writing.\n\n    $ kill -9 %d\n\n", victim.Name, victim.Process().Pid)
	killed := time.Now()
	if err := victim.Process().Kill(); err != nil {
		return refusal{err}
	}
	// The process could still answer a write until it has exited.
	for victim.Serving(ctx) == nil {
		time.Sleep(time.Millisecond)
	}
	if err := s.host.commit(ctx); err != nil {
		return err
	}
	pause := time.Since(killed)
	successor, err := s.owner(ctx, victim)
	if err != nil {
		return err
	}
	fmt.Fprintf(w, "Now %s serves it. Writes paused for %.1f s, and none failed.\n", successor.Name, pause.Seconds())
	if pause > 3*time.Second {
		fmt.Fprintln(w, "That is longer than usual. On a busy machine or a slow disk, nodes wait longer for each other.")
	}
	fmt.Fprintf(w, "The dashboard shows %s as down, until it restarts in %.0f s.\n", victim.Name, devcluster.RestartDelay.Seconds())
	return nil
}

// owner waits until a node other than former serves the disk, and returns it.
func (s *site) owner(ctx context.Context, former *devcluster.Node) (owner *devcluster.Node, err error) {
	err = await(ctx, func() error {
		v, err := s.first().API.Volume(ctx, volume)
		if err != nil {
			return err
		}
		for _, owner = range s.cluster.Nodes {
			if owner.ID == v.Owner && owner != former {
				return nil
			}
		}
		return errors.New("no node has taken the disk over")
	})
	return owner, err
}

func (s *site) moveTo(ctx context.Context, n *devcluster.Node) error {
	err := await(ctx, func() error {
		if err := s.first().API.MoveVolume(ctx, volume, api.MoveVolume{Node: n.ID}); err != nil {
			return err
		}
		return s.first().API.ReleaseVolume(ctx, volume)
	})
	if err != nil {
		return err
	}
	return s.prepare(ctx)
}

func (s *site) revert(ctx context.Context, w io.Writer) error {
	const damageMiB = 8
	if err := await(ctx, func() error { return s.deleteUndoSnapshots(ctx) }); err != nil {
		return refusal{err}
	}
	// History has one state per upload. After this wait, the latest is exactly what the host knows.
	s.host.setBusy(false)
	if err := command(ctx, io.Discard, s.first(), "volume", "wait", volume, "--level", "object"); err != nil {
		return err
	}
	at := time.Now().Truncate(time.Second).Add(time.Second)
	if err := backoff.Sleep(ctx, time.Until(at)+time.Second); err != nil {
		return err
	}
	damaged, err := s.host.damage(ctx, damageMiB)
	if err != nil {
		return err
	}
	fmt.Fprintf(w, "The disk was intact at %s. Then the host overwrote %d MiB, so %d blocks now read back wrong.\n", at.Format(time.TimeOnly), damageMiB, damaged)
	fmt.Fprintln(w, "Nobody took a snapshot, but the disk has a history. The host logs out for the revert.")
	s.host.disconnect()
	if err := command(ctx, w, s.first(), "volume", "revert", volume, "--at", at.Format(time.RFC3339)); err != nil {
		return err
	}
	fmt.Fprintln(w, "You need none of these commands here: the demo connects the host, and frees the space at the next revert.")
	fmt.Fprintf(w, "It now compares the disk with its content at %s.\n", at.Format(time.TimeOnly))
	return s.connect(ctx)
}

// deleteUndoSnapshots frees the space that earlier reverts have kept.
func (s *site) deleteUndoSnapshots(ctx context.Context) error {
	snapshots, err := s.first().API.Snapshots(ctx, volume)
	for _, snapshot := range snapshots {
		inUse := snapshot.Deleted || snapshot.Retain || len(snapshot.Mappings) > 0
		if strings.HasPrefix(snapshot.Name, "before-revert-") && !inUse {
			err = errors.Join(err, s.first().API.DeleteSnapshot(ctx, volume, snapshot.Name))
		}
	}
	return err
}

func (s *site) rebuild(ctx context.Context, w io.Writer) error {
	fmt.Fprintln(w, "A real disaster loses the last seconds of writes. For an exact comparison, the host stops,\nand the nodes finish their uploads. A drill then checks the bucket.")
	s.host.setBusy(false)
	if err := s.checkBucket(ctx, w); err != nil {
		s.host.setBusy(true)
		return refusal{err}
	}
	s.host.disconnect()
	s.cluster.Stop()
	for _, n := range s.cluster.Nodes {
		if err := os.RemoveAll(n.Dir); err != nil {
			return err
		}
	}
	fmt.Fprintln(w, "All three nodes are killed, and their disks are erased. An empty node gets the bucket and the master key.")
	if err := s.fetchSettings(ctx); err != nil {
		return err
	}
	err := s.startNodes(func(_ context.Context, n *devcluster.Node) error { return command(ctx, w, n, "recovery", "rebuild") })
	if err != nil {
		return err
	}
	if err := s.connect(ctx); err != nil {
		return err
	}
	if err := s.host.verify(ctx); err != nil {
		return err
	}
	fmt.Fprintln(w, "Two more nodes have joined. The host has its disk back and misses no write, so the warning can be closed.")
	_ = command(ctx, w, s.first(), "problem", "acknowledge", "writes_lost") // a failure is shown, and harms nothing
	link, err := s.first().API.NewDashboardLink(ctx)
	if err == nil {
		fmt.Fprintln(io.MultiWriter(s.Out, w), "Dashboard of the new site:", link.URL)
	}
	return err
}

// fetchSettings gives new nodes what "config set" had set, from the bucket, as "isergate init" does.
func (s *site) fetchSettings(ctx context.Context) error {
	setup, err := gateway.ReadSiteSetup(ctx, s.bucket(), config.Encryption{KeyFile: s.keyFile()}, "")
	if err != nil {
		return err
	}
	file, settings := filepath.Join(s.data, sitesetup.SiteSettings), setup.Files[sitesetup.SiteSettings]
	if settings == nil {
		return os.RemoveAll(file)
	}
	return os.WriteFile(file, settings, 0o600)
}

// checkBucket uploads all data and the site's record, and reads from the bucket that they suffice.
func (s *site) checkBucket(ctx context.Context, w io.Writer) error {
	if err := command(ctx, io.Discard, s.first(), "drain", "--all"); err != nil {
		return err
	}
	return command(ctx, w, s.first(), "recovery", "drill", s.bucket(), "--key-file", s.keyFile())
}
