// Package diagnosis explains a volume's recent latency in one line. It does no I/O. The times
// are those that hosts have seen, and the engine's counters say what they were spent on.
package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/timing"
	"github.com/isergate/isergate/gateway/units"
)

const (
	// A kind of command is slow from this mean latency, if it takes a tenth of the time of all
	// commands, or minSlowTime. Each kind is judged alone, because many cached reads would hide slow writes.
	slowLatency = 5 * time.Millisecond
	minSlowTime = time.Second
	// slowMiss is the wait of a cache miss from which the bucket is to blame. Hosted stores take 20 to 150 ms.
	slowMiss = 200 * time.Millisecond
	// manyMisses is the share of the reads from which the cache matters even if the bucket is slow.
	manyMisses = 0.25
	// usableCache is the share of the read cache that volumes can fill.
	usableCache = 0.9
)

var kindNames = [kinds]string{"Reads", "Writes", "Flushes", "Discards"}

// Input describes a volume on its owner.
type Input struct {
	Counters Counters      // the growth in the window
	Active   time.Duration // the part of the window that had commands
	// OnlyDataTimed means that Counters has the times of successful reads and writes only.
	OnlyDataTimed bool

	Hosts      timing.Recent // the same window, as hosts have seen it
	Volume     *api.Volume
	Policy     cache.Policy // in effect
	NodeName   func(id string) string
	CacheBytes int64 // cache.read_cache
	// Cache returns the use of the node's read cache, and about how much data the volume has.
	Cache func() (usage readcache.DiskUsage, dataBytes int64)
}

// finding is a cause with its words.
type finding struct{ cause, reason, remedy string }

// Diagnose names the main cause of the latency of the kind of command that loses the most time.
func Diagnose(in Input) api.Diagnosis {
	c, out := &in.Counters, api.Diagnosis{WindowSeconds: windowSeconds}
	if w := in.Hosts.Wait; w.Length >= longWait && (!w.Advancing || c.commands() == 0) {
		return in.waiting(w)
	}
	if in.OnlyDataTimed {
		c.inferTime()
	}
	_, slow := c.slowest()
	limited, limitedTime := in.limited(slow), c.sum(Time, Time+kinds)+c[LimitWait]
	c.addHostTimes(&in.Hosts)
	commands := c.commands()
	if commands == 0 {
		out.Cause, out.Text = api.CauseIdle, fmt.Sprintf("Idle: no I/O in the last %d seconds.", windowSeconds)
		return out
	}
	mean := time.Duration(c.sum(Time, Time+kinds) / commands)
	kind, slow := c.slowest()
	var f finding
	if slow {
		mean, f = c.mean(kind), in.explain(kind)
	}
	switch {
	case limited:
		mean = time.Duration(max(limitedTime, c.sum(Time, Time+kinds)) / commands)
		out.Cause, out.Remedy = api.CauseLimit, in.raiseLimit()
		out.Text = fmt.Sprintf("Commands take at least %s, mainly waiting for the volume's rate limit.", spell(mean))
	case in.Hosts.Wait.Length >= longWait && (!slow || f.cause == api.CauseOther): // the engine counts a wait when it ends
		return in.waiting(in.Hosts.Wait)
	case slow:
		out.Cause, out.Remedy = f.cause, f.remedy
		out.Text = fmt.Sprintf("%s take %s, mainly %s.", kindNames[kind], spell(mean), f.reason)
	case 2*c[Failed] > commands:
		out.Cause, out.Remedy = api.CauseOther, checkStatus
		out.Text = fmt.Sprintf("Most commands fail or must be retried, after %s on average.", spell(mean))
	default:
		out.Cause, out.Text = api.CauseNone, fmt.Sprintf("Fast: commands take %s on average.", spell(mean))
	}
	out.LatencySeconds = mean.Seconds()
	return out
}

const checkStatus = "Run: isergate status"

// inferTime gives the waits that exceed the known times to the commands that have none.
func (c *Counters) inferTime() {
	rest := max(0, c.sum(JournalWait, LimitWait)-c.sum(Time, Time+kinds))
	for _, kind := range []int{Flushes, Writes, Reads, Discards} {
		if c[Count+kind] > 0 {
			c[Time+kind] += rest
			return
		}
	}
}

func (c *Counters) mean(kind int) time.Duration {
	return time.Duration(c[Time+kind] / max(1, c[Count+kind]))
}

// slowest returns the slow kind of command that has taken the most time.
func (c *Counters) slowest() (kind int, found bool) {
	matters := min(c.sum(Time, Time+kinds)/10, int64(minSlowTime))
	for k := range kinds {
		slow := c.mean(k) >= slowLatency && c[Time+k] >= matters
		if slow && (!found || c[Time+k] > c[Time+kind]) {
			kind, found = k, true
		}
	}
	return kind, found
}

// limited reports whether a limit is the bottleneck. One that holds commands back for half of the time
// is, however long they then take: they would run concurrently.
func (in *Input) limited(slow bool) bool {
	c := &in.Counters
	wait := time.Duration(c[LimitWait])
	noticeable := slow || wait >= in.Active/10 || wait >= slowLatency*time.Duration(c.commands())
	return wait > 0 && (wait >= in.Active/2 || noticeable && c[LimitWait] > c.sum(Time, Time+kinds))
}

// explain returns the largest part of the time of reads, or of all other commands.
func (in *Input) explain(kind int) finding {
	c := &in.Counters
	reading, writing := c[Time+Reads], c.sum(Time+Writes, Time+kinds)
	// The waits are not counted by kind. Reads wait for the bucket after a miss, and for replicas if
	// they read an uncommitted write.
	var missing int64
	if c[MissBytes] > 0 {
		missing = min(c[BucketWait], reading)
	}
	type part struct {
		time    int64
		finding func() finding
	}
	total, parts := reading, []part{{missing, in.misses}, {max(0, c[ReplicationWait]-writing), in.replicas}}
	if kind != Reads {
		total, parts = writing, []part{
			{c[JournalWait], in.journal}, {c[ReplicationWait], in.replicas},
			{c[BucketWait] - missing, in.uploads}, {c[BackpressureWait], in.room},
		}
	}
	parts = append(parts, part{int64(in.Hosts.TransferShare * float64(total)), in.hostLink})
	for _, p := range parts {
		total -= p.time
	}
	parts = append(parts, part{total, in.other})
	return slices.MaxFunc(parts, func(a, b part) int { return cmp.Compare(a.time, b.time) }).finding()
}

const checkBucket = "Check the store and the link to it"

func (in *Input) misses() finding {
	c, v := &in.Counters, in.Volume
	if v.BucketDownSince != nil {
		return in.outage()
	}
	share := min(1, float64(c[MissBytes])/float64(max(1, c[ReadBytes])))
	each := time.Duration(float64(min(c[BucketWait], c[Time+Reads])) / max(1, share*float64(c[Count+Reads])))
	if each >= slowMiss {
		remedy := checkBucket + "."
		if share >= manyMisses { // they may be what saturates the link
			remedy = fmt.Sprintf("%s; as %.0f%% of the reads miss, a larger read cache may help too.", checkBucket, 100*share)
		}
		return finding{api.CauseS3, "waiting for a slow bucket: a cache miss takes " + spell(each), remedy}
	}
	f := finding{cause: api.CauseReadCache, reason: fmt.Sprintf("waiting for the bucket: %.0f%% miss the read cache", max(1, 100*share))}
	usage, data := in.Cache()
	usable := int64(usableCache * float64(usage.Capacity))
	fits := data <= usable-usage.Pinned && max(1, data-v.Cache.ResidentBytes) <= usable-usage.Used
	sizes := fmt.Sprintf("%s, for about %s in this volume", units.Size(in.CacheBytes).Human(), units.Size(data).Human())
	switch {
	case usage.Capacity == 0:
		f.remedy = fmt.Sprintf("The read cache%s is out of use. %s", in.onOwner(), checkStatus)
	case fits:
		f.remedy = "The cache is still cold, but has room. Run: isergate volume prefetch " + v.Name
	case usage.Used < usage.Capacity/2:
		f.remedy = fmt.Sprintf("The cache is still filling (%s); if the misses last, raise cache.read_cache.", sizes)
	default:
		f.remedy = fmt.Sprintf(`Raise cache.read_cache (now %s); "isergate cost" names a size.`, sizes)
	}
	return f
}

func (in *Input) outage() finding {
	return finding{api.CauseS3, "waiting for the bucket, which is unreachable", checkBucket + "."}
}

func (in *Input) uploads() finding {
	f := finding{api.CauseS3, "waiting for the bucket", checkBucket + "."}
	switch {
	case in.Volume.BucketDownSince != nil:
		return in.outage()
	case in.Volume.BucketFullSince != nil:
		f.reason, f.remedy = "waiting for the bucket, which is full", checkStatus
	case in.Policy.Flush == cache.Object:
		f.reason = "waiting for uploads to the bucket"
		f.remedy = checkBucket + ", or use --durability standard if recent writes need not survive the loss of the site."
	}
	return f
}

func (in *Input) room() finding {
	v := in.Volume
	switch {
	case !v.WritersSlowed && v.DirtyBytes < v.DirtyBudgetBytes/2:
		return finding{api.CauseBackpressure, "waiting for room in the journal or the buffers" + in.onOwner(),
			"Check the journal's disk, and look for volumes with much dirty data. " + checkStatus}
	case v.BucketDownSince != nil || v.BucketFullSince != nil:
		return in.uploads()
	}
	return finding{api.CauseBackpressure, "waiting for room: hosts write faster than the gateway uploads to the bucket",
		"Check the store, the link to it and the upload limit, or write less."}
}

func (in *Input) journal() finding {
	return finding{api.CauseJournal, "waiting for the journal's disk" + in.onOwner(),
		"Check that disk and what else uses it, or move cache.journal_dir to a faster SSD."}
}

// replicas names the nodes that a commit waits for.
func (in *Input) replicas() finding {
	v := in.Volume
	waited := slices.DeleteFunc(slices.Clone(v.Replicas), func(r api.Replica) bool {
		// With ack=memory, the flush is the first to wait for the owner's disk too.
		return !r.InSync || r.Node == v.Owner && in.Policy.Ack > cache.Memory
	})
	f := finding{api.CauseReplication, "waiting for replicas", checkStatus}
	if len(waited) == 0 {
		return f
	}
	var names []string
	for _, r := range waited {
		names = append(names, in.NodeName(r.Node))
	}
	slices.Sort(names)
	f.remedy = "Check the disk, link and CPU of " + units.Names("node", names)
	slices.SortFunc(waited, func(a, b api.Replica) int { return cmp.Compare(a.LSN, b.LSN) })
	if len(waited) > 1 && waited[0].LSN < waited[1].LSN {
		f.remedy += fmt.Sprintf("; %s is furthest behind", in.NodeName(waited[0].Node))
	}
	f.remedy += "."
	return f
}

func (in *Input) other() finding {
	return finding{api.CauseOther, "in the CPU, the cache's disk or the network",
		fmt.Sprintf("Check the load of the CPU and the disks%s, and the network between the nodes and to the host.", in.onOwner())}
}

func (in *Input) raiseLimit() string {
	var flags []string
	limits := in.Volume.Limits
	if limits.MaxIOPS > 0 {
		flags = append(flags, fmt.Sprintf("--max-iops (now %d)", limits.MaxIOPS))
	}
	if limits.MaxBytesPerSecond > 0 {
		flags = append(flags, fmt.Sprintf("--max-bandwidth (now %s/s)", units.Size(limits.MaxBytesPerSecond).Human()))
	}
	if flags == nil {
		return "The limit has since been removed."
	}
	return fmt.Sprintf(`Raise %s with "isergate volume set %s".`, strings.Join(flags, " or "), in.Volume.Name)
}

// onOwner is empty for a single node.
func (in *Input) onOwner() string {
	if in.Volume.Owner == "" {
		return ""
	}
	return " on node " + in.NodeName(in.Volume.Owner)
}

// spell rounds a latency to about two digits.
func spell(d time.Duration) string {
	ms := float64(d) / float64(time.Millisecond)
	switch {
	case ms >= 1000:
		return fmt.Sprintf("%.1f s", d.Seconds())
	case ms >= 10:
		return fmt.Sprintf("%.0f ms", ms)
	case ms >= 0.1:
		return fmt.Sprintf("%.1f ms", ms)
	}
	return fmt.Sprintf("%.2f ms", ms)
}
