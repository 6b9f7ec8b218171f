package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// A node counts as busy above 8 MiB/s, and for up to a minute afterwards. A quiet site therefore idles
// after its fill, and then pauses after each write of 64 KiB.
const quietIdle, quietPause = time.Minute, 8 * time.Millisecond

// measureFailover overwrites the data volume, kills its owner, and counts what the other nodes download
// until the successor has served one full read.
func (s *site) measureFailover(ctx context.Context, x cell) error {
	if err := errors.Join(s.place(ctx), s.overwrite(ctx, x.workload.mode)); err != nil {
		return err
	}
	fill, err := s.lowestFill(ctx)
	if err != nil {
		return err
	}
	victim, survivors := s.nodes[0], s.nodes[1:]
	before, err := downloads(ctx, survivors)
	if err != nil {
		return err
	}
	victim.process.kill()
	successor, err := s.successor(ctx, survivors)
	if err != nil {
		return err
	}
	j := s.job(plain, successor)
	j.workload = x.workload
	result, err := j.run(ctx)
	if err != nil {
		return err
	}
	after, err := downloads(ctx, survivors)
	if err != nil {
		return err
	}
	m := tally{measured: wholeRun(result), operations: result.Operations, costs: costs{downloaded: after - before}}.sample(j.block)
	m.CacheFill = fill
	s.report.add(x.workload, x.target.name, m)
	s.say("%-34s %-16s downloaded %s of the volume, at %.0f MB/s", j.name, x.target.name, percent(m.Downloaded), m.MBPerSecond)
	err = errors.Join(s.save(), victim.start(ctx))
	s.processes[0] = victim.process
	return err
}

// overwrite gives the data volume the history of a quiet site or of a busy one.
func (s *site) overwrite(ctx context.Context, m mode) error {
	j := s.job(plain, 0).scattering(64<<10, s.o.Size)
	wait := s.quiesce // a busy site fails before it has caught up
	if m == quietFailover {
		j.amount, j.depth, j.pause, wait = s.o.Size/2, 1, quietPause, s.finish
	}
	if m == quietFailover && s.o.canAge() {
		select {
		case <-time.After(quietIdle):
		case <-ctx.Done():
		}
	}
	if err := j.complete(ctx); err != nil {
		return err
	}
	if err := s.checkPlacement(ctx); err != nil {
		return err
	}
	return wait(ctx, j)
}

// successor waits until one of the survivors owns the data volume and serves it, and returns its index in the site.
func (s *site) successor(ctx context.Context, survivors []*gateway) (int, error) {
	var found *gateway
	err := poll(ctx, startPatience, func() (bool, error) {
		time.Sleep(100 * time.Millisecond)
		for _, g := range survivors {
			all, _ := g.client.Volumes(ctx) // a listing can fail while the nodes elect a leader
			owned := func(v api.Volume) bool { return v.Name == volumeName(dataLUN) && v.OwnerName == g.name }
			if slices.ContainsFunc(all, owned) && g.serves(ctx, dataLUN) {
				found = g
			}
		}
		return found != nil, nil
	})
	if err != nil {
		return 0, fmt.Errorf("wait for the volume's new owner: %w", err)
	}
	return slices.Index(s.nodes, found), nil
}

// serves reports whether a host can read a LUN through the node.
func (g *gateway) serves(ctx context.Context, lun int) bool {
	opened, err := job{}.open(ctx, path{g.portal, lun})
	if err != nil {
		return false
	}
	defer opened.Close()
	return opened.Unit.Read(ctx, 0, make([]byte, 4096)) == nil
}

// failoverTable has no rates, because each row is measured only once.
func (r *Report) failoverTable() table {
	t := table{{"Full read after a failover", "Downloaded", "By the last release"}}
	for _, w := range workloads {
		if !w.failsOver() {
			continue
		}
		row := []string{w.name}
		for _, s := range []*Series{r.series(w, failover), r.series(w, releaseFailover)} {
			share := "-"
			if s.Samples != nil {
				share = percent(s.Median.Downloaded)
			}
			row = append(row, share)
		}
		if r.series(w, failover).Samples != nil {
			t = append(t, row)
		}
	}
	return t
}
