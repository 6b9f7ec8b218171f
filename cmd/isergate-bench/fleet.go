package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
)

const (
	lunsPerTarget = 250
	fleetWriters  = 4
	fleetFailover = "One write to each volume, counted from kill -9 of their owner, with a lease of "
)

// Timing is how long one task of the fleet part took.
type Timing struct {
	Task    string  `json:"task"`
	Seconds float64 `json:"seconds"`
}

func (h *harness) recordTime(task string, took time.Duration) {
	h.say("%-70s %8.2f s", task, took.Seconds())
	h.report.Fleet = append(h.report.Fleet, &Timing{task, took.Seconds()})
}

// timed records how long a task takes. With -profile it also profiles the given gateways.
func (h *harness) timed(ctx context.Context, task string, profiled []*gateway, do func() error) error {
	var profiles errgroup.Group
	running, done := context.WithCancel(ctx)
	for _, g := range profiled {
		name := fmt.Sprintf("fleet%d.%s", len(h.report.Fleet)+1, g.name)
		profiles.Go(func() error { return g.profileWhile(ctx, running, name) })
	}
	began := time.Now()
	err := do()
	took := time.Since(began)
	done()
	if err := errors.Join(err, profiles.Wait()); err != nil {
		return fmt.Errorf("%s: %w", task, err)
	}
	h.recordTime(task, took)
	return nil
}

// profileWhile writes a CPU profile for every two seconds until running ends. pprof merges them:
// "go tool pprof NAME.*.cpu".
func (g *gateway) profileWhile(ctx, running context.Context, name string) (err error) {
	for n := 0; err == nil && g.h.o.Profile != "" && running.Err() == nil; n++ {
		err = fetch(ctx, http.DefaultClient, "http://"+g.pprof+"/debug/pprof/profile?seconds=2", filepath.Join(g.h.o.Profile, fmt.Sprintf("%s.%d.cpu", name, n)))
	}
	return err
}

func (r *Report) fleetTable() table {
	t := table{{"Task", "Time"}}
	for _, x := range r.Fleet {
		t = append(t, []string{x.Task, fmt.Sprintf("%.1f s", x.Seconds)})
	}
	return t
}

// cli runs a command against the gateway.
func (g *gateway) cli(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, g.h.o.Isergate, append([]string{"--api", "unix:" + filepath.Join(g.dir, "data", "api.sock")}, args...)...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", args, err, out)
	}
	return nil
}

// fleetLUN says where the n-th volume of a fleet is mapped.
func fleetLUN(n int) (name, target string, lun int) {
	return fmt.Sprint("v", n), fmt.Sprint(targetName, n/lunsPerTarget), n % lunsPerTarget
}

func (g *gateway) createInFleet(ctx context.Context, n int) error {
	name, target, lun := fleetLUN(n)
	return g.cli(ctx, "volume", "create", name, "--size", "16MiB", "--target", target, "--lun", fmt.Sprint(lun))
}

// writeEach writes 4 KiB to consecutive volumes of one target, in one session. It retries like a host.
func (g *gateway) writeEach(ctx context.Context, from, to int) error {
	_, target, _ := fleetLUN(from)
	var last error
	err := poll(ctx, waitPatience, func() (bool, error) {
		s, err := initiator.Dial(ctx, initiator.Options{Portal: g.portal, InitiatorName: initiatorName, TargetName: target})
		if err != nil {
			return false, err
		}
		defer s.Close()
		for ; from < to; from++ {
			_, _, lun := fleetLUN(from)
			var l *initiator.LUN
			if l, last = s.OpenLUN(ctx, uint16(lun)); last == nil {
				last = l.Write(ctx, 0, slices.Repeat([]byte{1}, 4096), true)
			}
			if last != nil {
				return false, nil
			}
		}
		return true, nil
	})
	return errors.Join(err, last)
}

// forEach calls do for 0 to n-1, parallel at a time.
func forEach(ctx context.Context, n, parallel int, do func(context.Context, int) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallel)
	for i := range n {
		group.Go(func() error { return do(ctx, i) })
	}
	return group.Wait()
}

// fleet creates the volumes at one of three nodes, which thus owns them. It writes to each
// through another node, before and after the owner crashes.
func (h *harness) fleet(ctx context.Context) (err error) {
	count := h.o.Volumes
	nodes, err := h.newCluster(ctx, "file://"+filepath.Join(h.dir, "bucket"), max(h.o.Journal, 256<<20), "", nil)
	for _, g := range nodes {
		err = errors.Join(err, g.prepared(ctx))
	}
	for quarter := 0; err == nil && quarter < 4; quarter++ {
		from, to := quarter*count/4, (quarter+1)*count/4
		err = h.timed(ctx, fmt.Sprintf("Three nodes: create volumes %d to %d by CLI", from+1, to), nodes, func() error {
			return forEach(ctx, to-from, 1, func(ctx context.Context, i int) error { return nodes[0].createInFleet(ctx, from+i) })
		})
	}
	if err != nil {
		return err
	}
	victim, survivor := nodes[0], nodes[1]
	if err := victim.replicated(ctx, len(nodes)); err != nil {
		return err
	}
	targets := (count + lunsPerTarget - 1) / lunsPerTarget
	writeAll := func() error {
		return forEach(ctx, targets, targets, func(ctx context.Context, n int) error {
			return survivor.writeEach(ctx, n*lunsPerTarget, min(count, (n+1)*lunsPerTarget))
		})
	}
	if err := h.timed(ctx, fmt.Sprintf("Three nodes: one write to each of %d volumes, %d at a time", count, targets), nodes, writeAll); err != nil {
		return err
	}
	if err := survivor.noteTakeovers(ctx); err != nil {
		return err
	}
	return h.timed(ctx, fmt.Sprint(fleetFailover, victim.lease), nodes[1:], func() error {
		victim.process.kill()
		return writeAll()
	})
}

// noteTakeovers reports volumes that have changed owners although no node has failed.
func (g *gateway) noteTakeovers(ctx context.Context) error {
	all, err := g.client.Volumes(ctx)
	if moved := slices.DeleteFunc(all, func(v api.Volume) bool { return v.Epoch <= 1 }); len(moved) > 0 {
		g.h.report.Notes = append(g.h.report.Notes, fmt.Sprintf("%d volumes of the fleet changed owners before a node was killed.", len(moved)))
	}
	return err
}
