package health

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/paths"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/timing"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/procedure"
)

const (
	// fullCopies is the least number of copies with which a quorum survives a node failure.
	fullCopies = 3
	// fillingWithin is the forecast below which a filling dirty budget is a problem.
	fillingWithin = 30 * time.Minute
	// usualLag is how far the bucket may be behind a volume that has no recovery point of its own.
	// The default recovery point is seconds, and any heavy load misses it.
	usualLag = 15 * time.Minute
	// overdueAfter is the least age of dirty data that is more than a burst.
	overdueAfter = 30 * time.Second
	// stuckAfter is how long no upload must have completed for the bucket to be the first suspect.
	stuckAfter = 10 * time.Second
	// joinGrace is how long a new volume without dirty data may take to open and gain its replicas.
	joinGrace = time.Minute
	// contactGrace is how long the leader may take to reach a node that has joined.
	contactGrace = 30 * time.Second
)

// Input is what one node knows of its cluster.
type Input struct {
	Overview *api.Overview
	Cluster  api.Cluster
	// Volumes is the node's own view, which has the catalogue's fields of every volume.
	Volumes    []api.Volume
	Schedules  map[string][]string // the volume names of each schedule
	Limits     []rules.Limit
	Conditions map[string]*api.Conditions // by node ID; nil if the node has reported none
	Tokens     []api.Validity             // those that expire
	Paths      *paths.View                // nil if the sessions are unknown
	Stalls     []timing.Wait
	Demo       bool
	Budget     Budget
	// WebhookError says why a message is undelivered. Judge sets it.
	WebhookError string
	// Stored has the faults in the ledger. Judge sets it.
	Stored []api.Fault

	established map[string]bool // by UUID; see Monitor.noteEstablished
	pathHistory pathHistory
	lifted      []liftedRecord
	overBudget  bool // that problem is open
}

// Evaluate returns the problems, sorted. A symptom is listed under its cause: a bucket outage or a
// dead node is one problem, whatever it does to the volumes. Only what hosts suffer is listed again.
// Since is zero where the input does not tell it.
func Evaluate(in Input) []api.Problem {
	e := evaluation{Input: in, found: map[string]*finding{}, down: map[string]*finding{}}
	quorum := e.quorum()
	for i := range in.Overview.Nodes {
		n := &in.Overview.Nodes[i]
		if quorum {
			e.node(n)
			e.failedDisk(n)
			e.slowNode(n)
			e.unfitNode(n)
			e.narrowLinks(n)
		}
		if n.Status != nil {
			e.status(n)
		}
	}
	e.compareBuckets()
	e.throttledBuckets()
	summaries := make(map[string]*api.VolumeSummary, len(in.Overview.Volumes))
	for i, s := range in.Overview.Volumes {
		summaries[s.UUID] = &in.Overview.Volumes[i]
	}
	for i := range in.Volumes {
		v, s := &in.Volumes[i], summaries[in.Volumes[i].UUID]
		if s == nil || s.State == "deleting" || s.State == "importing" {
			continue
		}
		e.records(v)
		e.recovery(v)
		if !quorum {
			if f := e.found[string(api.ProblemNoQuorum)]; f != nil { // nil while the node joins
				f.affects(v.Name)
			}
			continue
		}
		e.otherBucket(v)
		e.copies(v, s)
		e.volume(v, s)
	}
	e.stalls(summaries)
	e.compareSettings()
	e.leftOut(summaries)
	e.interruptedImports(summaries)
	e.limits()
	e.liftedGuards()
	for _, n := range in.Overview.Nodes {
		if c := in.Conditions[n.ID]; c != nil {
			e.faults(n.ID, c.Faults, summaries)
			e.certificates(n.ID, c.Certificates)
		}
	}
	if quorum {
		e.faults("", in.Stored, summaries)
		e.tokens()
		e.budget()
		e.cutOff(summaries)
		e.paths()
	}
	if in.WebhookError != "" {
		f, _ := e.problem(api.ProblemWebhookFailing, "")
		f.Summary, f.Detail = "The webhook is not receiving messages, so problems go unannounced.", in.WebhookError
		f.Next, f.Command = "Check the receiver, webhook.url and webhook.token_file. Messages are kept and retried.", "isergate webhook test"
	}
	trashed := map[string]bool{}
	for i := range in.Volumes {
		if v := &in.Volumes[i]; v.Trash != nil {
			trashed[v.Name] = true
		}
	}
	problems := make([]api.Problem, 0, len(e.found))
	for _, f := range e.found {
		problems = append(problems, f.finish(trashed))
	}
	sortProblems(problems)
	return problems
}

func sortProblems(problems []api.Problem) {
	order := func(p api.Problem) int {
		i := slices.IndexFunc(Kinds, func(k Kind) bool { return k.Code == p.Code })
		if p.Dismissed {
			i += len(Kinds)
		}
		return i
	}
	slices.SortFunc(problems, func(a, b api.Problem) int {
		return cmp.Or(rank[a.Severity]-rank[b.Severity], order(a)-order(b), cmp.Compare(a.ID, b.ID))
	})
}

type evaluation struct {
	Input
	found map[string]*finding // by problem ID
	down  map[string]*finding // by node ID
}

// finding is a problem whose affected objects are still being collected.
type finding struct {
	api.Problem
	// summarize, if set, is given a phrase for the affected volumes and returns the summary.
	summarize func(volumes string) string
	// Command gets the first affected volume as its argument.
	takesVolume bool
}

// problem returns the finding of a code and subject, and whether this call has created it.
func (e *evaluation) problem(code api.ProblemCode, subject string) (f *finding, created bool) {
	id := strings.TrimSuffix(string(code)+":"+subject, ":")
	if f = e.found[id]; f != nil {
		return f, false
	}
	kind := Kinds[slices.IndexFunc(Kinds, func(k Kind) bool { return k.Code == code })]
	f = &finding{Problem: api.Problem{ID: id, Code: code, Severity: kind.Severity, Title: kind.Title, Action: kind.Action}}
	e.found[id] = f
	return f, true
}

// advice is the text of a problem of volumes. In summary, %s stands for the volumes.
type advice struct{ summary, next, command string }

// add lists a volume under a problem. The detail is that of the first volume that has one.
func (e *evaluation) add(code api.ProblemCode, subject, volume, detail string, a advice) *finding {
	f, created := e.problem(code, subject)
	if created {
		f.summarize = func(volumes string) string { return fmt.Sprintf(a.summary, volumes) }
		f.Next = a.next
		f.Command, f.takesVolume = strings.CutSuffix("isergate "+a.command, " NAME")
	}
	if f.Detail == "" && detail != "" {
		f.Detail = "volume " + volume + ": " + detail
	}
	return f.affects(volume)
}

func (f *finding) affects(volumes ...string) *finding {
	f.Volumes = append(f.Volumes, volumes...)
	return f
}

func (f *finding) on(node string) *finding {
	if node != "" && !slices.Contains(f.Nodes, node) {
		f.Nodes = append(f.Nodes, node)
	}
	return f
}

// began keeps the earliest of the times that it is given.
func (f *finding) began(at *time.Time) *finding {
	if at != nil && (f.Since.IsZero() || at.Before(f.Since)) {
		f.Since = at.UTC()
	}
	return f
}

func (f *finding) finish(trashed map[string]bool) api.Problem {
	slices.Sort(f.Volumes)
	f.Volumes = slices.Compact(f.Volumes)
	for _, name := range f.Volumes {
		if trashed[name] {
			f.Trashed = append(f.Trashed, name)
		}
	}
	if f.summarize != nil {
		f.Summary = f.summarize(f.DescribeVolumes())
	}
	if f.takesVolume {
		f.Command += " " + append(f.LiveVolumes(), f.Trashed...)[0]
	}
	return f.Problem
}

// name returns the name of a node, or the start of its ID if it has none.
func (e *evaluation) name(id string) string {
	for _, n := range e.Overview.Nodes {
		if n.ID == id && n.Name != "" {
			return n.Name
		}
	}
	return fmt.Sprintf("%.8s", id)
}

func (e *evaluation) names(ids []string) string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = e.name(id)
	}
	slices.Sort(names)
	return units.Names("node", names)
}

// quorum reports whether this node is part of a quorum. If not, its view of the other nodes and of
// the volumes means nothing.
func (e *evaluation) quorum() bool {
	if e.Cluster.Error == "" && !e.Overview.Incomplete {
		return true
	}
	if e.joining() {
		f, _ := e.problem(api.ProblemNodeImpaired, notJoined)
		f.on(e.self().ID).Summary = fmt.Sprintf("Node %s is joining its cluster, and serves nothing yet.", e.name(e.self().ID))
		f.Next, f.Command = "This ends within seconds.", procedure.Wait
		return false
	}
	f, _ := e.problem(api.ProblemNoQuorum, "")
	var self string
	var silent []string
	for _, n := range e.Overview.Nodes {
		if n.Self {
			self = n.ID
		} else if !n.Reachable {
			silent = append(silent, n.ID)
		}
	}
	f.Nodes, f.Command = append([]string{self}, silent...), "isergate cluster list"
	f.Summary = fmt.Sprintf("Node %s has no quorum and serves no volumes.", e.name(self))
	if len(silent) > 0 {
		f.Summary = fmt.Sprintf("Node %s has no quorum and serves no volumes: it cannot reach %s.", e.name(self), e.names(silent))
	}
	f.Next = `Start the other nodes, or repair the network to them. If they are running, look for a stalled disk or an overloaded machine. ` +
		`If a majority is lost for good, see "isergate cluster recover --help".`
	f.Detail = e.Cluster.PeersUnreachable
	if e.Cluster.Error != "" && e.Cluster.Health != "cut off" {
		f.Summary = fmt.Sprintf("Node %s is not part of a quorum: its membership is %s.", e.name(self), e.Cluster.Health)
		f.Next, f.Detail = "The node list gives the cause and the remedy.", e.Cluster.Error
	}
	return false
}

// joining reports whether this node has just been admitted, and is still waiting for the leader's
// first contact. The cluster had a quorum when it admitted the node.
func (e *evaluation) joining() bool {
	waiting := e.Overview.Incomplete && (e.Cluster.Error == "" || e.Cluster.Health == "cut off")
	return waiting && slices.ContainsFunc(e.Overview.Events, func(x api.Event) bool {
		return x.Type == "cluster_joined" && x.Node == e.self().ID && e.Overview.Time.Sub(x.Time).Abs() < contactGrace
	})
}

func (e *evaluation) node(n *api.NodeOverview) {
	what, detail := "is down", n.Error
	switch {
	case !e.Overview.Member:
		return
	case n.Status != nil && n.Status.Cluster != "":
		what, detail = "is running but not serving", "its membership is "+n.Status.Cluster
	case n.Reachable && (n.Alive || n.State == api.NodeJoining):
		return
	case n.Reachable:
		what, detail = "is running but not serving", "it holds no lease"
	case n.Alive:
		what = "does not answer"
	}
	f, _ := e.problem(api.ProblemNodeDown, n.ID)
	e.down[n.ID] = f.on(n.ID).began(n.DownSince)
	f.Detail, f.Command = detail, "isergate status"
	f.Next = "Start it, or repair the network to it, and stop no other node. If it is lost for good, replace it."
	if n.Status != nil && n.Status.DiskError != "" {
		what, f.Detail, f.Next = "is not serving because its disk is failing", n.Status.DiskError, diskAdvice
	}
	if until := n.MaintenanceUntil; until != nil && e.Overview.Time.Before(*until) {
		what, f.Severity = "is down for maintenance until "+until.UTC().Format("2006-01-02 15:04 MST"), api.SeverityNotice
		f.Next, f.Command = "Stop no other node. When this one is back, wait for it there, and end its maintenance.", procedure.Wait+" && isergate cluster resume "+e.name(n.ID)
	}
	f.summarize = func(volumes string) string {
		text := fmt.Sprintf("Node %s at %s %s", e.name(n.ID), n.Address, what)
		switch {
		case f.Severity == api.SeverityCritical:
			return text + ", and no other node has taken over all of its volumes."
		case len(f.Volumes) > 0:
			return text + ", which leaves fewer copies of " + volumes + "."
		}
		return text + "."
	}
}

// status finds the problems that a node reports of itself.
func (e *evaluation) status(n *api.NodeOverview) {
	s := n.Status
	for _, b := range s.Buckets {
		if f := e.withoutBucket(n.ID, b.URL); f != nil && b.Since != nil {
			f.Detail = b.Detail
		} else if b.Since != nil {
			e.unreachable(b).on(n.ID).began(b.Since)
		} else if b.FullSince != nil {
			f := e.full(b.URL).on(n.ID).began(b.FullSince)
			f.Detail = cmp.Or(f.Detail, b.Detail)
		}
		if b.Local && !e.Demo {
			f, _ := e.problem(api.ProblemLocalBucket, "")
			f.Bucket = b.URL
			f.Summary = "The bucket is inside the data directory, so losing that directory loses its volumes, whatever their policy."
			if b.URL == "mem:" {
				f.Summary = "The bucket is in memory, so stopping the gateway loses its volumes, whatever their policy."
			}
			f.Next, f.Command = "Set bucket.url to an S3 bucket, and move existing volumes there.", "isergate bucket repoint --help"
			f.on(n.ID)
		}
	}
	e.wholeMirrors(s.MirrorHealth)
	e.standby(n.ID, s.Standby)
	if len(s.KeyMissing) > 0 {
		e.keyMissing(n.ID).affects(s.KeyMissing...)
	}
	for _, name := range slices.Sorted(maps.Keys(s.ScheduleErrors)) {
		f, _ := e.problem(api.ProblemScheduleFailing, name)
		f.Schedule, f.Detail = name, s.ScheduleErrors[name]
		f.Summary = fmt.Sprintf("Snapshot schedule %s is failing, so the newest snapshots of its volumes are getting older.", name)
		f.Next, f.Command = "Remove the cause, such as the limit of snapshots, or delete the schedule.", "isergate snapshot schedule list"
		f.on(n.ID).affects(e.Schedules[name]...)
	}
	if n.Self && s.UpgradePending && !e.Overview.Incomplete {
		f, _ := e.problem(api.ProblemUpgradePending, "")
		f.Summary = "The upgrade is not finalized, so the features that need a new format are waiting."
		f.Next, f.Command = "Finalize it once all nodes are upgraded and you need no downgrade.", "isergate upgrade status"
	}
}

// bucketSubject shortens a URL for a problem ID, which is part of a path and is typed by hand.
func bucketSubject(url string) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(url))) }

func (e *evaluation) unreachable(b api.BucketUse) *finding {
	if cause := e.lostConditions(func(x api.Fault) bool { return x.Bucket == b.URL }); cause != nil {
		return cause
	}
	f, created := e.problem(api.ProblemBucketUnreachable, bucketSubject(b.URL))
	if created {
		if b.Detail == "" { // an older node reports only the raw error
			b.Error, b.Detail = "bucket "+api.ReadableURLs(b.URL)+" is unreachable", b.Error
		}
		f.Bucket, f.Detail, f.Command = b.URL, b.Detail, "isergate doctor"
		f.Next = cmp.Or(b.Advice, "Check the store, the network and the credentials.") + " Keep the data directories: they hold the only copies of new writes."
		f.summarize = func(volumes string) string {
			sentence := strings.ToUpper(b.Error[:1]) + b.Error[1:]
			if len(f.Volumes) == 0 {
				return sentence + "."
			}
			return sentence + ", so uploads and uncached reads wait for " + volumes + "."
		}
	}
	return f
}

func (e *evaluation) full(url string) *finding {
	f, _ := e.problem(api.ProblemBucketFull, bucketSubject(url))
	f.Bucket, f.Next = url, "To resume uploads, "+api.FreeSpaceAdvice+"."
	f.Summary = "The store of " + api.ReadableURLs(url) + " is out of space or quota, and refuses uploads."
	return f
}

func (e *evaluation) keyMissing(node string) *finding {
	f, _ := e.problem(api.ProblemKeyMissing, "")
	f.Next, f.Command = "Add the key there and reload, before any restart or failover.", "isergate key status"
	f.summarize = func(volumes string) string {
		return fmt.Sprintf("The master key of %s is missing on %s.", volumes, e.names(f.Nodes))
	}
	return f.on(node)
}

// records finds the problems that the catalogue and the ledger show, whoever serves the volume.
func (e *evaluation) records(v *api.Volume) {
	if v.Trash != nil && v.Trash.Suspended {
		e.add(api.ProblemPurgeSuspended, "", v.Name, "", advice{
			"The purge of %s is suspended, because the site was rebuilt, or has changed its role without a verified handover.",
			"Undelete the volumes that are still needed. Then acknowledge this problem, and the others are purged when they are due.", "volume list --deleted",
		})
	}
	if lost := v.LostWrites; lost != nil {
		f := e.add(api.ProblemWritesLost, "", v.Name, lost.Reason, advice{
			"Acknowledged writes may have been lost on %s.",
			"Committed transactions may be missing. Stop the applications, check the file systems, and recover recent changes from logs or backups. Then acknowledge the loss.", "problem acknowledge writes_lost",
		}).began(&lost.First)
		if lost.Last.After(f.LastLoss) {
			f.LastLoss = lost.Last
		}
	}
	if v.Trash != nil { // it takes no writes, and each new entry would reopen a dismissed notice
		return
	}
	if ack, _ := levels(v); e.Overview.Member && ack < cache.Quorum {
		e.add(api.ProblemWeakPolicy, "", v.Name, "", advice{
			"A failover can lose writes on %s, whose policy acknowledges them before they are replicated.",
			"Raise the policy, or dismiss this notice if the loss is acceptable.", "volume set --ack quorum --flush quorum NAME",
		})
	}
	if v.WantedPolicy != nil && !e.Overview.Member {
		e.add(api.ProblemWeakPolicy, "lowered", v.Name, "", advice{
			"The policy of %s was lowered from quorum, because this site is a single node. Losing its disk loses writes that are not uploaded.",
			"A switch-over to a cluster restores it. Until then, flush to the bucket, or dismiss this notice.", "volume set --flush object NAME",
		})
	}
	if f := e.found[string(api.ProblemLocalBucket)]; f != nil && isLocal(e.Overview, v.Bucket) {
		f.affects(v.Name)
	}
}

// copies lists a volume under each node that is down, and as short of copies if the return of those
// nodes would not make up for it.
func (e *evaluation) copies(v *api.Volume, s *api.VolumeSummary) {
	if !e.Overview.Member {
		return
	}
	have, want := 0, min(len(v.Replicas), fullCopies)
	for _, r := range v.Replicas {
		if f := e.down[r.Node]; f != nil {
			f.affects(v.Name)
			have++
		} else if r.InSync {
			have++
		} else if f := e.found[string(api.ProblemNodeSlow)+":"+r.Node]; f != nil {
			f.affects(v.Name)
			have++
		}
	}
	if ack, flush := levels(v); ack == cache.Quorum || flush == cache.Quorum {
		want = fullCopies
	}
	if have >= want {
		return
	}
	takers := slices.DeleteFunc(slices.Clone(e.Overview.Nodes), func(n api.NodeOverview) bool { return n.State == api.NodeDraining })
	if len(takers) >= want && s.DirtyBytes == 0 && e.Overview.Time.Sub(v.Created) < joinGrace {
		return
	}
	f := e.add(api.ProblemTooFewCopies, "", v.Name, fmt.Sprintf("%d of %d copies are in sync", have, want), advice{
		"The copies of %s that are in sync are not enough to survive a node failure.",
		"Stop no node until the replicas have caught up. Those of a node that has left repeatedly wait up to 80 s more. If they do not return, read the events of their nodes.", "volume show NAME",
	})
	if len(takers) < want {
		f.Next = fmt.Sprintf("The policy quorum needs %d nodes, and the cluster has %d that accept volumes. Add a node, or undo a drain.", want, len(takers))
		f.Command, f.takesVolume = "isergate cluster list", false
	}
}

var notServed = map[cache.State]advice{
	cache.StateFenced: {
		"Another site has taken over or purged %s in the bucket.", "Find that site before you change anything.", "volume show NAME",
	},
	cache.StateFailed: {
		"A disk error, corrupt data or a failure to open has stopped %s.", "Remove the cause, and restart the node after a disk error. Do not delete the journal.", "volume show NAME",
	},
	cache.StateOpening: {
		"Maps are still being loaded for %s.", "This ends by itself. If it lasts, check the bucket.", "volume show NAME",
	},
}

// volume finds the problems that a volume's owner reports.
func (e *evaluation) volume(v *api.Volume, s *api.VolumeSummary) {
	state := cache.State(s.State)
	served := state == cache.StateAvailable || state == cache.StateDegraded || state == cache.StateLocked
	if f := e.down[s.Owner]; f != nil && (s.Stale || !served) {
		f.affects(v.Name).Severity = api.SeverityCritical
		return
	}
	creating := e.beingCreated(v, s)
	if s.Stale && creating {
		return
	}
	if s.Stale {
		e.add(api.ProblemVolumeNotServed, "unreported", v.Name, "", advice{
			"The owner of %s is up, but does not report it.", "This ends within seconds of a move. If it lasts, read the owner's log.", "volume show NAME",
		}).on(s.Owner).Severity = api.SeverityWarning
		return
	}
	var outage *finding
	if f := e.withoutBucket(s.Owner, v.Bucket); f != nil && s.BucketDownSince != nil {
		f.affects(v.Name).Severity = api.SeverityCritical // no peer has taken the volume
		return
	} else if s.BucketDownSince != nil {
		outage = e.unreachable(api.BucketUse{URL: v.Bucket, Error: s.LastObjectError}).began(s.BucketDownSince).affects(v.Name)
	} else if s.BucketFullSince != nil {
		outage = e.full(v.Bucket).began(s.BucketFullSince).affects(v.Name)
	} else if f := e.found[string(api.ProblemBucketUnreachable)+":"+bucketSubject(v.Bucket)]; f != nil && (stuck(s) || e.uploadsFail(s)) {
		outage = f.affects(v.Name) // its owner is still waiting for a request to time out
	}
	if outage != nil && s.BucketFullSince == nil {
		outage.adviseIfMirrored(s, switchAdvice)
	} else if f := e.throttling(s.Owner, v.Bucket); f != nil && outage == nil && s.DestageFailing != nil {
		outage = f.affects(v.Name)
	}
	if s.BucketDamage != "" {
		e.add(api.ProblemBucketDamaged, "", v.Name, s.BucketDamage, advice{
			"Objects of %s are missing or corrupt in the bucket.",
			"Keep the data directories, stop whatever deletes objects, and restore them from a copy of the bucket.", "volume verify NAME",
		}).adviseIfMirrored(s, refillAdvice)
	} else if s.DamagedSnapshots > 0 {
		e.add(api.ProblemBucketDamaged, "snapshots", v.Name, "", advice{
			"A snapshot of %s is damaged.", "Restore its objects from a copy of the bucket, or delete the snapshot.", "volume verify NAME",
		}).Severity = api.SeverityWarning
	} else if s.HistoryGaps > 0 {
		e.add(api.ProblemBucketDamaged, "history", v.Name, "", advice{
			"The history of %s has a gap.", "Restore its objects from a copy of the bucket, or shorten the history to exclude the gap.", "volume history NAME",
		}).Severity = api.SeverityWarning
	}
	e.mirrors(s)
	if s.PinError != "" {
		e.add(api.ProblemPinFailed, "", v.Name, s.PinError, advice{
			"The read cache cannot hold pinned %s, so reads may need the bucket.", "Enlarge cache.read_cache, or unpin a volume.", "volume show NAME",
		}).on(s.Owner)
	}
	switch takenOver := e.found[string(api.ProblemSiteTakenOver)]; {
	case state == cache.StateLocked:
		e.keyMissing(cmp.Or(s.Owner, e.Overview.Nodes[0].ID)).affects(v.Name)
	case state == cache.StateFenced && takenOver != nil && takenOver.Bucket == v.Bucket:
		takenOver.affects(v.Name)
	case outage != nil && (served || state == cache.StateOpening):
	case creating, served && e.ownerCannotRead(s):
	case !served:
		a, known := notServed[state]
		if !known {
			a = advice{"No node serves %s.", "A takeover ends within seconds. If this lasts, start the nodes that hold the replicas.", "volume show NAME"}
		}
		subject := s.State
		if strings.Contains(s.Reason, cache.ErrSetBack.Error()) {
			subject, a = "set_back", advice{
				"The bucket has a newer history of %s than this site's disks, as after a restore from a backup.",
				"Start from the current disks if they exist. Otherwise delete each volume with --lost, and restore it from its bucket.", "volume show NAME",
			}
		}
		f := e.add(api.ProblemVolumeNotServed, subject, v.Name, s.Reason, a).on(s.Owner)
		if state == cache.StateOpening {
			f.Severity = api.SeverityWarning
		}
	case s.ContractMet:
		e.backlog(s)
	case s.BucketDamage == "":
		f := e.add(api.ProblemContractUnmet, "", v.Name, s.Reason, advice{
			"Writes to %s wait, fail or are less durable than the policy requires.",
			"Restore the disk, replica or upload bandwidth that the policy needs, or change the policy.", "volume show NAME",
		}).on(s.Owner)
		if s.Policy.Flush == cache.Object.String() || s.WritersSlowed {
			f.suspectBucket(s)
		}
	}
}

// stuck reports whether a volume has dirty data and its uploads make no progress.
func stuck(s *api.VolumeSummary) bool {
	return s.DestageStalled || s.UploadWaitSeconds >= stuckAfter.Seconds()
}

// suspectBucket replaces the next step if a volume is stuck, because less load would not help.
func (f *finding) suspectBucket(s *api.VolumeSummary) {
	if stuck(s) {
		f.Next = "No upload of the volume has completed for 10 s. If \"isergate status\" shows an upload rate, the link or the upload limit is too slow for the load. " +
			"Otherwise check that the bucket responds."
		f.Command, f.takesVolume = "isergate doctor", false
	}
}

// throttled reports whether writers have been slowed for longer than a burst. WritersSlowed alone
// lingers after the backlog has gone.
func (e *evaluation) throttled(s *api.VolumeSummary) bool {
	return s.WritersSlowed && s.DirtyBytes >= s.DirtyBudgetBytes/2 && (s.SlowedSince == nil || e.Overview.Time.Sub(*s.SlowedSince) > overdueAfter)
}

// backlog finds the first reason why the uploads of a served volume fall behind.
func (e *evaluation) backlog(s *api.VolumeSummary) {
	const relieve = "Reduce the write load, raise the dirty budget, or lift the upload limit."
	switch {
	case s.Reason != "": // an available volume has one only while journal space is not reclaimed
		e.add(api.ProblemJournalFilling, "", s.Name, s.Reason, advice{
			"Journal space is not being reclaimed, so writes to %s will block.", "Free disk space, or remove the cause that the volume names.", "volume show NAME",
		}).on(s.Owner)
	case e.uploadsFail(s) || s.DestageStalled:
		e.add(api.ProblemUploadsBehind, "failing", s.Name, s.LastObjectError, advice{
			"Uploads of %s are failing or stalled.", "Check the store and the permissions of the bucket. Uploads are retried automatically.", "volume show NAME",
		}).on(s.Owner).began(s.DestageFailing)
	case s.RecoveryPoint.MissedSince != nil && (s.Policy.RecoveryPointSeconds > 0 || s.RPOSeconds > usualLag.Seconds()):
		e.add(api.ProblemRecoveryPointMissed, "", s.Name, "the bucket is "+units.FormatDuration(time.Duration(s.RPOSeconds)*time.Second)+" behind", advice{
			"The bucket is further behind %s than the recovery point allows.", "Lift the upload limit, add upload bandwidth, or reduce the write load.", "volume show NAME",
		}).on(s.Owner).began(s.RecoveryPoint.MissedSince).suspectBucket(s)
	case e.throttled(s):
		e.add(api.ProblemUploadsBehind, "throttled", s.Name, "", advice{
			"Writes to %s are throttled, because the dirty budget is nearly full.", relieve, "volume show NAME",
		}).on(s.Owner).suspectBucket(s)
	case s.FullInSeconds != nil && *s.FullInSeconds < fillingWithin.Seconds() && s.RPOSeconds > max(overdueAfter.Seconds(), s.RecoveryPoint.Seconds):
		e.add(api.ProblemUploadsBehind, "filling", s.Name, "", advice{
			"At this rate the dirty budget of %s fills within 30 minutes, and writes then wait.", relieve, "volume show NAME",
		}).on(s.Owner).suspectBucket(s)
	}
}

func isLocal(o *api.Overview, url string) bool {
	return slices.ContainsFunc(o.Buckets, func(b api.BucketUse) bool { return b.URL == url && b.Local })
}

// mark gives each volume of an overview its worst problem.
func mark(o *api.Overview) {
	worst := map[string]api.VolumeHealth{}
	for _, p := range slices.Backward(o.Problems) {
		// A notice about the whole site would hide which volumes differ.
		if p.Dismissed || p.Code == api.ProblemLocalBucket {
			continue
		}
		for _, name := range p.Volumes {
			worst[name] = api.VolumeHealth{Severity: p.Severity, Title: p.Title, Code: p.Code}
		}
	}
	for i := range o.Volumes {
		v := &o.Volumes[i]
		title := map[string]string{"importing": "Importing", "deleting": "Deleting"}[v.State]
		v.Health = cmp.Or(worst[v.Name], api.VolumeHealth{Severity: api.SeverityOK, Title: cmp.Or(title, "Healthy")})
	}
}
