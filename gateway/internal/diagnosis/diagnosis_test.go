package diagnosis

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/timing"
	"github.com/isergate/isergate/internal/latency"
)

const ms, second = int64(time.Millisecond), int64(time.Second)

// TestDiagnosisFollowsTheCause in package scenario/cluster has the plain cases, with real I/O.
func TestDiagnose(t *testing.T) {
	missing := Counters{Count + Reads: 100, Time + Reads: 4 * second, ReadBytes: 1000, MissBytes: 500, BucketWait: 4 * second}
	committing := Counters{Count + Writes: 100, Time + Writes: 2 * second, JournalWait: 100 * ms, ReplicationWait: 1800 * ms}
	cached := func(capacity, used int64) func(*Input) {
		return func(in *Input) {
			in.Cache = func() (readcache.DiskUsage, int64) {
				return readcache.DiskUsage{Capacity: capacity << 30, Used: used << 30}, 10 << 30
			}
		}
	}
	fast := Counters{Count + Reads: 100, Time + Reads: 10 * ms}
	waiting := func(cause string, advancing bool) func(*Input) {
		return func(in *Input) {
			in.Hosts.Wait = timing.Wait{Length: 25 * time.Second, Obstacle: timing.Obstacle{Cause: cause, Advancing: advancing}}
		}
	}
	hosts := func(transferShare float64) func(*Input) {
		return func(in *Input) {
			in.Hosts.Count[Reads], in.Hosts.Time[Reads], in.Hosts.TransferShare = 100, 5*second, transferShare
		}
	}
	for _, c := range []struct {
		name        string
		counters    Counters
		change      func(*Input)
		cause, want string
	}{
		{"hung", Counters{}, waiting(api.CauseS3, false), api.CauseS3, "Reads have waited 25.0 s for the bucket."},
		{"hung beside fast commands", committing, waiting(api.CauseHostLink, false), api.CauseHostLink, "for the host to send or take"},
		{"a copy that advances", committing, waiting(api.CauseS3, true), api.CauseReplication, "Writes take 20 ms"},
		{"a slow link to the host", fast, hosts(0.9), api.CauseHostLink, "Reads take 50 ms, mainly in the transfer"},
		{"slow forwarding", fast, hosts(0.1), api.CauseOther, "Reads take 50 ms"},
		{"failing", Counters{Count + Writes: 9, Failed: 9}, nil, api.CauseOther, "Most commands fail"},
		{"one slow flush", Counters{Count + Reads: 1e5, Time + Reads: 20 * second, Count + Flushes: 1, Time + Flushes: 9 * ms}, nil, api.CauseNone, "0.2 ms"},
		{
			"slow writes among fast reads",
			Counters{Count + Reads: 1e6, Time + Reads: 200 * second, Count + Writes: 30, Time + Writes: 15 * second, BucketWait: 15 * second},
			nil, api.CauseS3, "Writes take 500 ms, mainly waiting for the bucket",
		},
		{
			"misses beside a slower journal",
			Counters{Count + Reads: 100, Time + Reads: 4 * second, MissBytes: 1, BucketWait: 4 * second, Count + Writes: 10, Time + Writes: 5 * second, JournalWait: 3 * second},
			nil, api.CauseJournal, "on node gw1",
		},
		{"starved", Counters{Count + Writes: 10, Time + Writes: 6240 * ms, JournalWait: second}, nil, api.CauseOther, "Writes take 624 ms, mainly in the CPU"},
		{"full cache", missing, cached(4, 4), api.CauseReadCache, "50% miss the read cache. Raise cache.read_cache (now 4 GiB, for about 10 GiB"},
		{"filling cache", missing, cached(4, 1), api.CauseReadCache, "still filling"},
		{"cold cache", missing, cached(40, 1), api.CauseReadCache, "isergate volume prefetch v"},
		{"failed cache", missing, cached(0, 0), api.CauseReadCache, "on node gw1 is out of use"},
		{"a slow bucket and many misses", missing, func(in *Input) { in.Counters[Count+Reads] = 20 }, api.CauseS3, "400 ms. Check the store and the link to it; as 50%"},
		{"a slow bucket and few misses", missing, func(in *Input) { in.Counters[MissBytes] = 100 }, api.CauseS3, "400 ms. Check the store and the link to it."},
		{"outage", missing, func(in *Input) { in.Volume.BucketDownSince = new(time.Now()) }, api.CauseS3, "unreachable"},
		{"a lagging replica", committing, nil, api.CauseReplication, "of nodes gw2 and gw3; gw3 is furthest behind."},
		{"an absent replica", committing, func(in *Input) { in.Volume.Replicas[2].InSync = false }, api.CauseReplication, "of node gw2."},
		{"ack=memory", committing, func(in *Input) { in.Policy.Ack = cache.Memory }, api.CauseReplication, "nodes gw1, gw2 and gw3"},
		{"uncommitted reads", Counters{Count + Reads: 10, Time + Reads: second, ReplicationWait: second}, nil, api.CauseReplication, "Reads take 100 ms"},
		{"a full journal", Counters{Count + Writes: 10, Time + Writes: second, BackpressureWait: second}, nil, api.CauseBackpressure, "room in the journal"},
		{"a deep queue at a limit", Counters{Count + Reads: 3e4, Time + Reads: 90 * second, LimitWait: 29 * second}, nil, api.CauseLimit, "--max-bandwidth (now 1 MiB/s)"},
		{"one large write at a limit", Counters{Count + Writes: 7, Time + Writes: 7 * ms}, func(in *Input) {
			in.Hosts.Count[Writes], in.Hosts.Time[Writes] = 8, 13*second
			in.Hosts.Wait = timing.Wait{Kind: latency.Write, Length: 13 * time.Second, Obstacle: timing.Obstacle{Cause: api.CauseLimit, Advancing: true}}
		}, api.CauseLimit, "Writes have waited 13.0 s"},
		{"a limit that rarely applies", Counters{Count + Reads: 3e4, Time + Reads: 300 * ms, LimitWait: 400 * ms}, nil, api.CauseNone, "Fast"},
	} {
		in := Input{
			Counters: c.counters, Active: 30 * time.Second, Policy: cache.Policy{Ack: cache.Quorum, Flush: cache.Quorum}, CacheBytes: 4 << 30,
			NodeName: func(id string) string { return "gw" + id },
			Volume: &api.Volume{
				Name: "v", Owner: "1", ContractMet: true, DirtyBudgetBytes: 1 << 30, Limits: api.Limits{MaxBytesPerSecond: 1 << 20},
				Replicas: []api.Replica{{Node: "1", InSync: true, LSN: 9}, {Node: "2", InSync: true, LSN: 9}, {Node: "3", InSync: true, LSN: 7}},
			},
		}
		if c.change != nil {
			c.change(&in)
		}
		if d := Diagnose(in); d.Cause != c.cause || !strings.Contains(d.Text+" "+d.Remedy, c.want) {
			t.Errorf("%s: %+v; want %s, %q", c.name, d, c.cause, c.want)
		}
	}
}
