package diagnosis

import (
	"fmt"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/timing"
)

// longWait is the wait from which it matters more than the commands that have ended.
const longWait = 3 * time.Second

// obstacles words each cause of a timing.Wait.
var obstacles = map[string]struct{ what, remedy string }{
	api.CauseS3:           {"the bucket", checkBucket + "."},
	api.CauseJournal:      {"the journal's disk", "Check the disk that holds the journal on the volume's owner."},
	api.CauseReplication:  {"replicas", "Check the disks, links and CPUs of the nodes that hold the replicas."},
	api.CauseBackpressure: {"room, which only uploads to the bucket can make", "Check the store, the link to it, and the space on the journal's disk."},
	api.CauseLimit:        {"the volume's rate limit", `Raise it with "isergate volume set".`},
	api.CauseHostLink:     {"the host to send or take their data", checkHostLink},
	api.CauseNode:         {"an owner that serves the volume and answers", "Check the volume's owner, and the network between the nodes."},
	api.CauseOther:        {"the CPU, the cache's disk or another command", "Check the load and the disks of the volume's owner, and read its log."},
}

const checkHostLink = "Check the host, and the network between it and the nodes: errors, MTU and congestion."

// Obstacle says what commands with a cause wait for, and what to do.
func Obstacle(cause string) (what, remedy string) {
	o, known := obstacles[cause]
	if !known { // of a newer release
		o = obstacles[api.CauseOther]
	}
	return o.what, o.remedy
}

// waiting describes commands that make no progress.
func (in *Input) waiting(w timing.Wait) api.Diagnosis {
	what, remedy := Obstacle(w.Cause)
	switch {
	case w.Cause == api.CauseS3 && in.Volume.BucketDownSince != nil:
		what += ", which is unreachable"
	case w.Cause == api.CauseLimit:
		remedy = in.raiseLimit()
	}
	return api.Diagnosis{
		Cause: w.Cause, Remedy: remedy, LatencySeconds: w.Length.Seconds(), WindowSeconds: windowSeconds,
		Text: fmt.Sprintf("%s have waited %s for %s.", kindNames[w.Kind], spell(w.Length), what),
	}
}

// addHostTimes replaces the engine's times by those of the hosts, which also have the queue, forwarding
// and the transfer. It keeps the number of commands, to which the engine's waits belong.
func (c *Counters) addHostTimes(hosts *timing.Recent) {
	for kind := range kinds {
		if hosts.Count[kind] == 0 {
			continue
		}
		if c[Count+kind] == 0 {
			c[Count+kind] = hosts.Count[kind]
		}
		c[Time+kind] = max(c[Time+kind], hosts.Time[kind]/hosts.Count[kind]*min(c[Count+kind], hosts.Count[kind]))
	}
	c[Failed] = max(c[Failed], hosts.Deferred)
}

func (in *Input) hostLink() finding {
	return finding{api.CauseHostLink, "in the transfer between the host and the gateway", checkHostLink}
}
