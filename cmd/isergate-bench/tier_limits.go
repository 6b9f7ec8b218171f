package main

import (
	"context"
	"fmt"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator/bench"
)

// limitedLoads each run under one limit, with the shortest burst: a pause after the warm-up refills it.
var limitedLoads = []struct {
	load
	iops, bytesPerSecond int64
}{
	{load{"4 KiB random read, limit 10,000 IOPS", bench.RandRead, 4 << 10, 32}, 10_000, 0},
	{load{"4 KiB 70/30 read/write, limit 500 IOPS", bench.RandRW, 4 << 10, 32}, 500, 0},
	{load{"256 KiB sequential read, limit 200 MB/s", bench.Read, 256 << 10, 4}, 0, 200e6},
	{load{"256 KiB sequential write, limit 20 MB/s", bench.Write, 256 << 10, 4}, 0, 20e6},
}

// limited measures how closely a volume keeps to its limits.
func (t *tier) limited(ctx context.Context) error {
	filled := false
	for _, l := range limitedLoads {
		if !t.cases.MatchString(l.tierID(ours).String()) {
			continue
		}
		if !filled {
			if err := t.fill(ctx, t.volume, t.o.Size); err != nil {
				return err
			}
			filled = true
		}
		if err := t.setLimits(ctx, l.iops, l.bytesPerSecond); err != nil {
			return err
		}
		if err := t.run(ctx, t.volume, l.load); err != nil {
			return err
		}
	}
	if !filled {
		return nil
	}
	return t.setLimits(ctx, 0, 0)
}

func (t *tier) setLimits(ctx context.Context, iops, bytesPerSecond int64) error {
	_, err := t.gateway.client.ChangeVolume(ctx, storeVolume, api.ChangeVolume{MaxIOPS: &iops, MaxBytesPerSecond: &bytesPerSecond, BurstSeconds: new(0.1)})
	return err
}

func (r *Report) limitTables() []table {
	rows := [][]string{{"load", "depth", "IOPS", "MB/s", "deviation, %"}}
	for _, l := range limitedLoads {
		if s := r.find(l.tierID(ours)); s != nil {
			limit := float64(l.iops) + float64(l.bytesPerSecond)/float64(l.block)
			deviation := fmt.Sprintf("%+.2f", 100*(s.Median.PerSecond/limit-1))
			rows = append(rows, []string{l.name, fmt.Sprint(l.depth), number(s.Median.PerSecond), number(s.Median.MBPerSecond), deviation})
		}
	}
	if len(rows) == 1 {
		return nil
	}
	return []table{{"IOPS and bandwidth limits", rows}}
}
