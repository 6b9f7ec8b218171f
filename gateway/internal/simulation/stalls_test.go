package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/gateway/internal/timing"
	"github.com/isergate/isergate/objectstore"
)

const (
	storeHangs = "uploads hang"
	// reportedWithin is how long a host may wait before a problem names its volume.
	reportedWithin = 40 * time.Second
)

// hangStore leaves uploads without an answer, while hosts write to a volume whose flushes need them.
func (l *hostLoad) hangStore() {
	v := oneOf(l.simulation, l.volumes...)
	l.did(nil, v.name)
	setPolicy := func(p api.Policy) {
		l.mustSucceed("changeVolume", func() error {
			return ErrorOf(l.client(l.site).ChangeVolume(l.t.Context(), v.id, api.ChangeVolume{Ack: &p.Ack, Flush: &p.Flush, OnUnmet: &p.OnUnmet}))
		})
	}
	defer setPolicy(v.listed.Policy)
	setPolicy(api.Policy{Ack: "object", Flush: "object", OnUnmet: "block"})
	l.awaitWrites()
	for _, n := range l.site.Nodes {
		n.HangRequests(objectstore.OpPut)
		defer n.Mend()
	}
	time.Sleep(reportedWithin)
	l.checkReported(v.modelCopy, "volume_stalled:s3")
	for _, n := range l.site.Nodes {
		n.Mend()
	}
	l.site.noteBucketFault()
	l.site.lastFault.outage = time.Now()
	l.forgetPauses()
	l.awaitWrites()
}

// checkReported demands that a critical problem names a volume for which a host has been waiting. An
// empty id allows any problem.
func (l *hostLoad) checkReported(c *modelCopy, id string) {
	health, err := l.client(l.site).Health(l.t.Context())
	names := func(p api.Problem) bool {
		return p.Severity == api.SeverityCritical && slices.Contains(p.Volumes, c.listed.Name) && (id == "" || p.ID == id)
	}
	if !slices.ContainsFunc(health.Problems, names) {
		l.failf("a host has waited for %s for %v, and the problems are %s (%v)", c, reportedWithin, Briefly(health.Problems), err)
	}
	l.counts["check: a waiting host is reported"]++
}

// checkNoStallSince follows a fault. A stall may be reported only for a volume whose writes have paused
// that long, which the bounds allow for a slow drive and for an outage of the bucket.
func (l *hostLoad) checkNoStallSince(began time.Time) {
	var stalled []string
	l.locked(func() {
		for _, v := range l.volumes {
			if max(v.allowed, v.longest, time.Since(v.written)) >= timing.StallAfter {
				stalled = append(stalled, v.listed.Name)
			}
		}
	})
	var events api.Gathered[api.Event]
	l.mustSucceed("listClusterEvents", func() (err error) {
		events, err = l.client(l.site).ClusterEvents(l.t.Context(), "")
		return err
	})
	for _, e := range events.Items {
		isAlarm := e.Type == "problem_opened" && e.Time.After(began) && strings.HasPrefix(e.Text, string(api.ProblemVolumeStalled))
		// An event names no volume if its problem has several.
		justified := slices.Contains(stalled, e.Volume) || e.Volume == "" && len(stalled) > 1
		if isAlarm && !justified {
			l.failf("a false alarm at %.3f, with long pauses of %v: %s", e.Time.Sub(l.began).Seconds(), stalled, e.Text)
		}
	}
	if len(stalled) > 0 {
		l.counts["stalls by a slow drive or an outage"]++
		return
	}
	l.counts["check: a site that serves has no stall"]++
}
