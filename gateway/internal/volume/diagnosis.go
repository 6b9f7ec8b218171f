package volume

import (
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/charts"
	"github.com/isergate/isergate/gateway/internal/diagnosis"
)

// kindOf leaves out opForward, which the owner counts as the operation that it executes.
var kindOf = [...]int{
	opRead: diagnosis.Reads, opWrite: diagnosis.Writes, opFlush: diagnosis.Flushes,
	opDeallocate: diagnosis.Discards, opWriteSame: diagnosis.Writes,
}

// diagnosisCounters adds the metrics of operations to totals, which has no flushes and no failed commands.
func (v *Volume) diagnosisCounters(totals [counters]int64) (c diagnosis.Counters) {
	c[diagnosis.ReadBytes], c[diagnosis.MissBytes] = totals[charts.ReadBytes], totals[charts.MissBytes]
	c[diagnosis.JournalWait], c[diagnosis.ReplicationWait] = totals[charts.JournalWait], totals[charts.ReplicationWait]
	c[diagnosis.BucketWait], c[diagnosis.BackpressureWait] = totals[charts.BucketWait], totals[charts.BackpressureWait]
	c[diagnosis.LimitWait] = totals[charts.LimitWait]
	stats := v.stats.Load()
	if stats == nil {
		return c
	}
	for o, kind := range kindOf {
		results := &stats.operations[o]
		failed := int64(results[resultBusy].Load() + results[resultError].Load())
		c[diagnosis.Count+kind] += int64(results[resultOK].Load()) + failed
		c[diagnosis.Failed] += failed
		c[diagnosis.Time+kind] += int64(stats.latencies[o].nanoseconds.Load())
	}
	if v.set.opt.NoVolumeHistograms { // those times belong to all volumes
		clear(c[diagnosis.Time:diagnosis.Failed])
		c[diagnosis.Time+diagnosis.Reads], c[diagnosis.Time+diagnosis.Writes] = totals[charts.ReadTime], totals[charts.WriteTime]
	}
	return c
}

// diagnose needs an otherwise complete description.
func (v *Volume) diagnose(out *api.Volume, policy cache.Policy) *api.Diagnosis {
	state := cache.State(out.State)
	served := state == cache.StateAvailable || state == cache.StateDegraded
	if !served || !v.Copy.Assigned() || out.Trash != nil {
		return nil
	}
	in := diagnosis.Input{
		Hosts: v.set.opt.Timings.Recent(v.ID, diagnosis.Period), Volume: out, Policy: policy, OnlyDataTimed: v.set.opt.NoVolumeHistograms,
		NodeName: v.set.opt.NodeName, CacheBytes: v.set.opt.ReadCacheBytes,
		Cache: func() (readcache.DiskUsage, int64) { return v.set.opt.Engine.CacheUsage(), v.dataBytes() },
	}
	in.Counters, in.Active = v.recent.Recent(time.Now(), v.diagnosisCounters(v.totals()))
	return new(diagnosis.Diagnose(in))
}
