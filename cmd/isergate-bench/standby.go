package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
)

const (
	standbyData = 1 << 20   // written to each volume
	standbyHot  = 256 << 10 // of that, read often enough to be hot
)

// fillFleet creates a fifth of the fleet, and uploads standbyData of each volume.
func (t *tier) fillFleet(ctx context.Context) (count int, err error) {
	g, count := t.gateway, max(1, t.o.Volumes/5)
	if err := forEach(ctx, count, fleetWriters, func(ctx context.Context, n int) error {
		name, target, lun := fleetLUN(n)
		_, err := g.client.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 16 << 20, Target: target, LUN: &lun})
		return err
	}); err != nil {
		return 0, err
	}
	write := func(l *initiator.LUN) error {
		data := make([]byte, standbyData)
		rand.Read(data)
		return l.Write(ctx, 0, data, false)
	}
	return count, errors.Join(g.eachInFleet(ctx, count, write), g.client.Drain(ctx))
}

// touchFleet writes a block to each of the first count volumes.
func (g *gateway) touchFleet(ctx context.Context, count int) error {
	return g.eachInFleet(ctx, count, func(l *initiator.LUN) error { return l.Write(ctx, 0, slices.Repeat([]byte{1}, 4096), false) })
}

// promote has a standby follow a fifth of the fleet, kills the active gateway, and uses every
// volume after a promotion.
func (t *tier) promote(ctx context.Context) error {
	active := t.gateway
	count, err := t.fillFleet(ctx)
	if err != nil {
		return err
	}
	read := func(l *initiator.LUN) error { return l.Read(ctx, 0, make([]byte, standbyHot)) }
	for range 3 {
		if err := active.eachInFleet(ctx, count, read); err != nil {
			return err
		}
	}
	g, err := t.newGateway(ctx, "standby", active.bucket, t.o.Journal, "", t.server.Env())
	if err != nil {
		return err
	}
	t.cleanup = append(t.cleanup, g.process.kill)
	if err := errors.Join(active.cli(ctx, "standby", "publish"), g.cli(ctx, "standby", "follow", g.bucket)); err != nil {
		return err
	}
	if err := errors.Join(g.cli(ctx, "standby", "status", "--wait=5m"), g.prepared(ctx)); err != nil {
		return err
	}
	active.process.kill()

	began := time.Now()
	if err := t.timed(ctx, fmt.Sprintf("S3 30 ms away: standby promote of %d volumes", count), []*gateway{g}, func() error {
		return g.cli(ctx, "standby", "promote")
	}); err != nil {
		return err
	}
	if err := g.eachInFleet(ctx, count, read); err != nil {
		return err
	}
	t.recordTime("The same, until the hot data of each has been read", time.Since(began))
	volumes, err := g.client.Volumes(ctx)
	if err != nil {
		return err
	}
	var hits, misses int64
	for _, v := range volumes {
		hits, misses = hits+v.Cache.HitBytes, misses+v.Cache.MissBytes
	}
	note := fmt.Sprintf("After a promotion, %d %% of the reads of hot data were hits.", 100*hits/max(1, hits+misses))
	if t.say("%s", note); !slices.Contains(t.report.Notes, note) {
		t.report.Notes = append(t.report.Notes, note)
	}
	if err := errors.Join(g.touchFleet(ctx, count), g.client.Drain(ctx)); err != nil {
		return err
	}
	t.recordTime("The same, until a write to each has then reached the bucket", time.Since(began))
	return nil
}

// eachInFleet calls do with each of the first count volumes, in a session of its own.
func (g *gateway) eachInFleet(ctx context.Context, count int, do func(*initiator.LUN) error) error {
	return forEach(ctx, count, fleetWriters, func(ctx context.Context, n int) error {
		_, target, lun := fleetLUN(n)
		s, err := initiator.Dial(ctx, initiator.Options{Portal: g.portal, InitiatorName: initiatorName, TargetName: target})
		if err != nil {
			return err
		}
		defer s.Close()
		l, err := s.OpenLUN(ctx, uint16(lun))
		if err != nil {
			return err
		}
		return do(l)
	})
}
