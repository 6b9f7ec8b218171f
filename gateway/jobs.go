package gateway

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin"
	"github.com/isergate/isergate/gateway/internal/host"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/gateway/internal/timing"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// filePoll is the time between two looks at the files that other code writes.
	filePoll = 30 * time.Second
	// diskStopTimeout keeps a hung disk from delaying a stop.
	diskStopTimeout = 2 * time.Second
	// bucketProbe is the time between two looks for emptied buckets. It is just under the minute after
	// which an idle bucket would get a request anyway.
	bucketProbe = 58 * time.Second
)

// volumeFaults are the errors of a volume whose state opens a problem.
var volumeFaults = []error{cache.ErrOpening, cache.ErrStandby, cache.ErrFenced, cache.ErrDamaged, volumelog.ErrKeyMissing}

// schedule adds the node's own jobs.
func (n *Node) schedule(log Output) {
	n.term.Tick(renewEvery, n.renewCertificates)
	n.term.Tick(clockPoll, n.watchClock())
	n.term.Tick(outputPoll, n.watchOutputs(log))
	n.term.Tick(bucketProbe, func(ctx context.Context) { n.engine.ProbeBuckets(ctx) })
	n.term.Add(nil, jobs.Job{Name: "meter", Period: meterSaveEvery, Run: n.keepMeter})
	n.scheduleTombstones()
	n.buckets.Schedule(n.term, n.monitor.Coordinator)
	n.monitor.Schedule(n.term, n.parts.Report.BuildOverview)
	n.parts.Report.Schedule(n.term)
	n.parts.Report.ScheduleLogins(n.term)
	n.timings.Schedule(n.term, timing.Sources{Commands: n.front.TakeTimings, Volumes: n.volumes.Load().ObserveOwned, Fleet: n.fleet})
	n.attached.Schedule(n.term)
	n.front.Schedule(n.term)
	n.parts.Snapshots.Scheduler.Schedule(n.term)
	n.parts.Recovery.Schedule(n.term)
	admin.ScheduleTokenUses(n.term, n.service)

	n.parts.Report.ScheduleCharts(n.diskTerm, n.engine.CacheModelMisses)
	n.diskTerm.Add(nil, jobs.Job{Name: "catalogue", Period: filePoll, First: filePoll, Run: func(context.Context) error { return n.file.Retry() }})
	n.diskTerm.Add(&n.checkingDirs, jobs.Job{Name: "directories", Period: filePoll, MaxRetry: 5 * time.Second, Run: n.checkDirectories})
	if n.member != nil {
		n.diskTerm.Add(&n.copyingSettings, jobs.Job{Name: "site-settings", MaxRetry: filePoll, Run: n.storeSettings})
		n.term.Add(nil, jobs.Job{Name: "cluster-snapshots", Period: filePoll, First: filePoll, Run: func(context.Context) error { return n.member.Raft.SnapshotError() }})
	}
	if !n.machine.SharesProcess {
		host.WatchFiles(n.term, &n.cfg, n.events)
		n.term.Tick(time.Minute, func(context.Context) { host.CheckMemory(n.events, n.cfg.Memory) }) // a limit can change
		host.WatchSpace(n.diskTerm, n.cfg.DataDir, vfs.OS().Free, n.events)
		n.parts.Report.Machine.Schedule(n.diskTerm, &n.cfg)
	}
}

// endJobs waits for the node's jobs, but only briefly for those that a hung disk can block.
func (n *Node) endJobs() {
	n.term.End()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		n.diskTerm.End()
	}()
	select {
	case <-ended:
	case <-time.After(diskStopTimeout):
	}
}

// outageExplains reports whether a job's failure is the symptom of another problem: no quorum, a
// full disk, an unwritable directory, a volume that is not served, or the outage of a bucket or mirror
// that the subject depends on.
func (n *Node) outageExplains(name jobs.Name, of jobs.Subject, err error) bool {
	diskFull := func(f api.Fault) bool { return f.Type == "disk_low" || f.Type == "journal_disk_full" }
	_, ofFile := errors.AsType[*fs.PathError](err)
	switch local := jobs.Kinds[name].Local; {
	case name == "directories":
		return false
	case !local && (!n.hasQuorum() || api.ReasonOf(err) == api.ReasonNoQuorum):
		return true
	case standby.IsRefusal(err), of.Schedule != "": // their own problems open, whatever the cause
		return false
	case vfs.IsFull(err) && slices.ContainsFunc(n.events.Faults(), diskFull), ofFile && n.checkingDirs.Status().Err != nil:
		return true
	case local:
		return false
	}
	state, url := n.catalog.State(), of.Bucket
	if id, parseErr := uuid.Parse(of.Volume); parseErr == nil && state.VolumeByID(id) != nil {
		if slices.ContainsFunc(volumeFaults, func(fault error) bool { return errors.Is(err, fault) }) {
			return true
		}
		url = state.VolumeByID(id).Bucket
	}
	isSubject := func(m catalog.Mirror) bool { return m.Name == of.Mirror || m.URL == url && !m.Switched }
	if i := slices.IndexFunc(state.Mirrors, isSubject); i >= 0 {
		if m := n.mirrors.Find(state.Mirrors[i].Name); m != nil && m.Err() != nil && name != "mirror-probe" {
			return true
		}
		url = state.Mirrors[i].Source
	}
	return n.buckets.Explains(url, err)
}

func (n *Node) hasQuorum() bool {
	if n.member == nil {
		return true
	}
	_, quorum := n.member.Members()
	return quorum
}
