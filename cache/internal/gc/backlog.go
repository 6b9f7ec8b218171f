package gc

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/isergate/isergate/internal/jobs"
)

// backlogFraction is the part of the live bytes that a busy cycle relocates if it lags.
const backlogFraction = 16

// affordable returns the most rewarding victims that a busy cycle has time for. If compaction is
// slower than the writes, all of it would hold up checkpoints and deletions.
func (y *cycle) affordable(in *inventory, victims []candidate) []candidate {
	c := y.c
	if y.kind != cycleBusy || !c.destage.Backlogged() && !y.outrun && !c.throttle.slowing() {
		return victims
	}
	room := max(y.live/backlogFraction, int64(c.slots.relocations.width)*c.env.MaxObjectBytes)
	if c.awaitsDeletion(room, in.dead.bytes) {
		return nil
	}
	slices.SortFunc(victims, func(a, b candidate) int { return cmp.Compare(b.benefit(in.At.LSN), a.benefit(in.At.LSN)) })
	n := 0
	for ; n < len(victims) && room > 0; n++ {
		room -= victims[n].Bytes
	}
	slices.SortFunc(victims[:n], func(a, b candidate) int { return cmp.Compare(a.Newest, b.Newest) })
	return victims[:n]
}

func (c *Collector) vacanciesDue() int {
	if c.relocating.Load() == 0 && !c.compacting.Load() || c.destage.Failing() || c.env.Serving() != nil {
		return 0
	}
	return min(c.destage.VacanciesDue(), c.slots.relocations.width)
}

func (c *Collector) nextVacancy(now time.Time) time.Time {
	if c.vacanciesDue() == 0 {
		return time.Time{}
	}
	return now
}

// logVacancies logs vacancies behind a backlog of uploads while the volume needs relocations. See
// destage/vacancy.go. Relocations log notes of their own meanwhile, and report the cause of a failure.
func (c *Collector) logVacancies(ctx context.Context) error {
	return jobs.Wait(c.cycles.Do(ctx, func(ctx context.Context) error {
		for range c.vacanciesDue() {
			lsn, err := c.host.LogRelocation(ctx, nil)
			if err != nil {
				return err
			}
			c.destage.Urge(lsn)
		}
		return nil
	}))
}
