package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replicator"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/disks"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/host"
	"github.com/isergate/isergate/gateway/internal/scrape"
	"github.com/isergate/isergate/gateway/internal/seam"
	"github.com/isergate/isergate/gateway/internal/sitesettings"
	"github.com/isergate/isergate/internal/network"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// What is done to a node's part in a cluster while its gateway does not run.

// Remains is what a node holds that does not run: what another one has to know that goes on with their cluster.
type Remains struct {
	Node    uuid.UUID `json:"node"`
	Term    uint64    `json:"term"` // of the last entry of its log of the cluster, and its index
	Index   uint64    `json:"index"`
	Until   time.Time `json:"until"`   // when that was made
	Journal uuid.UUID `json:"journal"` // its incarnation
	Copies  []Copy    `json:"copies"`
}

// Copy is what a node holds of a volume.
type Copy struct {
	Volume      uuid.UUID `json:"volume"`
	Incarnation uuid.UUID `json:"incarnation"`
	Promised    uint64    `json:"promised"` // the highest epoch that the node knows of
	Epoch       uint64    `json:"epoch"`    // of the last write
	LSN         uint64    `json:"lsn"`
	Time        time.Time `json:"time"`
}

// newer reports whether a copy has writes that another one does not have. See replication.State.Last.
func (c *Copy) newer(than *Copy) bool {
	return c.Epoch > than.Epoch || c.Epoch == than.Epoch && c.LSN > than.LSN
}

// Recovery says how a cluster goes on that has lost a majority of its voters.
type Recovery struct {
	Done    bool              `json:"done"`
	Node    RecoveredNode     `json:"node"`
	Until   time.Time         `json:"until"`  // up to when it knows what the cluster has agreed on
	Others  []RecoveredNode   `json:"others"` // nodes that are left too, and have to join again
	Lost    []RecoveredNode   `json:"lost"`
	Awaited []RecoveredNode   `json:"awaited"` // of the lost, those with which volumes were to go on after an earlier recovery
	Volumes []RecoveredVolume `json:"volumes"`
}

// RecoveredNode is a node of a cluster that is recovered.
type RecoveredNode struct {
	ID      uuid.UUID `json:"id"`
	Address string    `json:"address"`
}

// RecoveredVolume says what is left of a volume, and whether it goes on with that.
type RecoveredVolume struct {
	Name        string    `json:"name"`
	ID          uuid.UUID `json:"uuid"`
	Node        uuid.UUID `json:"node"`  // that has the newest copy; zero: none is left
	Epoch       uint64    `json:"epoch"` // of the last write that it has
	LSN         uint64    `json:"lsn"`
	Time        time.Time `json:"time"`
	BucketEpoch uint64    `json:"bucket_epoch"` // in which the last write came there
	BucketLSN   uint64    `json:"bucket_lsn"`
	Waits       string    `json:"waits"` // why the volume does not go on with that copy, and what to do; empty: it does
}

// openStopped returns a node of a cluster of which nothing runs, to look at what it holds. Call releaseStopped.
func openStopped(m seam.Machine, o Options) (*Node, error) {
	n := &Node{machine: m, cfg: o.Config, log: o.Logger, events: events.New(o.Logger), registry: scrape.NewRegistry()}
	_, err := disks.Check(&n.cfg)
	if err == nil || errors.Is(err, os.ErrPermission) {
		err = cmp.Or(ownDir(n.cfg.DataDir), err)
	}
	if err != nil {
		return nil, err
	}
	member, err := cluster.IsMember(n.clusterDir())
	if err != nil {
		return nil, err
	}
	if !member {
		return nil, api.Errorf(api.CodeConflict, "%s is not the data directory of a cluster node: specify the gateway's --data-dir or --config", n.cfg.DataDir)
	}
	if n.lock, err = host.LockDir(n.cfg.DataDir); errors.Is(err, ErrLocked) {
		return nil, api.Errorf(api.CodeConflict, "the gateway is running: %w", err)
	} else if err != nil {
		return nil, err
	}
	if n.catalog, err = catalog.OpenFile(n.cfg.DataDir); err != nil {
		return nil, errors.Join(err, n.lock.Release())
	}
	site := n.catalog.State().Settings
	n.cfg = sitesettings.Resolve(o.Config, site).Config
	n.settings = sitesettings.NewTracker(n.cfg, o.Config, site, nil) // nothing changes them
	return n, nil
}

// ownDir refuses a directory of another user: the gateway could not read what this process would write there.
func ownDir(dir string) error {
	info, err := os.Stat(dir)
	if err != nil {
		return api.Errorf(api.CodeNotFound, "data directory: %w", err)
	}
	creator, err := unix.SetfsuidRetUid(-1) // the owner of new files, whom root can choose; this changes nothing
	if err != nil {
		creator = os.Geteuid()
	}
	if s, ok := info.Sys().(*syscall.Stat_t); ok && int(s.Uid) != creator {
		return api.Errorf(api.CodeConflict, "%s belongs to the user with the ID %d: run this command as that user, like the gateway", dir, s.Uid)
	}
	return nil
}

func (n *Node) releaseStopped() error { return errors.Join(n.catalog.Close(), n.lock.Release()) }

// ReadRemains returns what a node of a cluster holds. Its gateway does not run, and nothing is changed.
func ReadRemains(ctx context.Context, o Options) (r Remains, err error) {
	n, err := openStopped(seam.Machine{}, o)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, n.releaseStopped()) }()
	left, err := cluster.Inspect(n.clusterDir())
	if err != nil {
		return r, err
	}
	return n.remains(ctx, left)
}

func (n *Node) remains(ctx context.Context, left *cluster.Remains) (Remains, error) {
	r := Remains{Node: left.Node, Term: left.Term, Index: left.Index, Until: left.Until.UTC(), Copies: []Copy{}}
	var ids []uuid.UUID
	for _, v := range left.State.Volumes {
		ids = append(ids, v.ID)
	}
	locks, err := disks.Open(&n.cfg, n.catalog.State().Node)
	if err != nil {
		return r, err
	}
	defer locks.Close()
	own, held, err := cache.Inspect(ctx, n.engineOptions(), ids)
	if errors.Is(err, journal.ErrGeometry) {
		return r, api.Errorf(api.CodeConflict, "the gateway uses a different configuration: specify it with --config: %w", err)
	}
	if err != nil {
		return r, err
	}
	r.Journal = own
	for _, id := range ids {
		x := held[id]
		incarnation, epoch, lsn := replicator.Last(x.Held)
		if lsn > 0 {
			r.Copies = append(r.Copies, Copy{id, incarnation, x.Standing.Promised, epoch, uint64(lsn), x.Time.UTC()})
		}
	}
	return r, nil
}

// RecoverCluster has a node whose gateway does not run go on as a cluster of its own, after a majority of the voters was lost for good. Others are nodes that are left too. Unless
// do is set nothing is changed: it returns what would be done.
func RecoverCluster(ctx context.Context, o Options, others []Remains, do bool) (out Recovery, err error) {
	return recoverOn(ctx, seam.Machine{}, o, others, do)
}

func recoverOn(ctx context.Context, m seam.Machine, o Options, others []Remains, do bool) (out Recovery, err error) {
	n, err := openStopped(m, o)
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, n.releaseStopped()) }()
	left, err := cluster.Inspect(n.clusterDir())
	if err != nil {
		return out, err
	}
	if err := mayRecover(ctx, left, others); err != nil {
		return out, err
	}
	own, err := n.remains(ctx, left)
	if err != nil {
		return out, err
	}
	all, s := append([]Remains{own}, others...), left.State
	out = Recovery{Until: own.Until, Others: []RecoveredNode{}, Lost: []RecoveredNode{}, Awaited: []RecoveredNode{}, Volumes: []RecoveredVolume{}}
	var how meta.Recovery
	for _, x := range s.Nodes {
		node := RecoveredNode{x.ID, x.Address}
		switch {
		case x.ID == left.Node:
			out.Node = node
		case slices.ContainsFunc(others, func(r Remains) bool { return r.Node == x.ID }):
			out.Others = append(out.Others, node)
		case x.State != meta.Gone:
			out.Lost, how.Lost = append(out.Lost, node), append(how.Lost, x.ID)
			if awaited(s, x) {
				out.Awaited = append(out.Awaited, node)
			}
		}
	}
	mirrors, err := catalog.StoredMirrors(n.cfg.DataDir)
	if err != nil {
		n.log.Error("cannot read the stored keys of mirrors; using this command's own credentials", "err", err)
	}
	site := catalog.State{Mirrors: mirrors}
	open := openPresent
	if m.OpenBucket != nil {
		open = m.OpenBucket
	}
	there, err := allStored(ctx, s.Volumes, func(ctx context.Context, url string) (objectstore.Bucket, error) {
		return open(ctx, url, objectstore.Options{Credentials: buckets.Credentials(site.MirrorAt(url)), Keys: n.settings})
	})
	if err != nil {
		return out, err
	}
	for i, v := range s.Volumes {
		heir, volume := inherit(all, s.Configuration(v.ID), how.Lost, &there[i])
		volume.Name, volume.ID = v.Name, v.ID
		if errors.Is(there[i].Err, errLeftoverUnread) {
			volume.Waits = fmt.Sprintf("Its import or purge is unfinished, and its bucket cannot be read. Once the cluster is serving, run: isergate volume delete %s --lost", v.Name)
		}
		out.Volumes = append(out.Volumes, volume)
		if heir.Node != uuid.Nil {
			how.Heirs = append(how.Heirs, heir)
		}
	}
	if do {
		if err = cluster.Recover(cluster.Options{Dir: n.clusterDir(), Logger: n.log}, how); err != nil {
			return out, fmt.Errorf("the recovery was not finished, repeat it with the files of the same nodes: %w", err)
		}
		out.Done = true
	}
	return out, err
}

// awaited reports whether an earlier recovery, finished or not, had a volume go on with a node's copy, and it has not yet. Nodes that were given up then drain.
func awaited(s *meta.State, x *meta.Node) bool {
	return x.State != meta.Draining && slices.ContainsFunc(s.Configurations, func(c *meta.Configuration) bool { return c.Recovered && c.Owner == x.ID })
}

// mayRecover refuses to recover a cluster that goes on by itself, or goes on better elsewhere.
func mayRecover(ctx context.Context, left *cluster.Remains, others []Remains) error {
	if x := left.State.Node(left.Node); x == nil || x.State == meta.Gone {
		return api.Errorf(api.CodeConflict, "this node was removed from its cluster: run the recovery on another node")
	}
	here := []uuid.UUID{left.Node}
	for _, r := range others {
		x := left.State.Node(r.Node)
		switch {
		case x == nil || x.State == meta.Gone:
			return api.Errorf(api.CodeConflict, "node %s is not a member of this cluster, or was removed from it", r.Node)
		case slices.Contains(here, r.Node):
			return api.Errorf(api.CodeInvalid, "node %s is named twice, or is this node: pass one file for each other surviving node", r.Node)
		case r.Term > left.Term || r.Term == left.Term && r.Index > left.Index:
			return api.Errorf(api.CodeConflict, "node %s at %s has newer cluster state: run the recovery there, with this node's file", r.Node, x.Address)
		}
		here = append(here, r.Node)
	}
	votes := usableVotes(left, others)
	waits := slices.ContainsFunc(left.State.Configurations, func(c *meta.Configuration) bool { return c.Recovered }) // for a node that did not come back after an earlier recovery
	if votes > len(left.Voters)/2 && !waits {
		return api.Errorf(api.CodeConflict, "%d of %d voters survive, which is a majority: no recovery is needed; start their gateways, with --cluster-peers if their addresses have changed", votes, len(left.Voters))
	}
	return noneRuns(ctx, left)
}

// usableVotes counts the survivors that can help to elect a leader. A voter that was set back to an
// earlier disk supports only the newest log, and so nobody if that is a nonvoter's.
func usableVotes(left *cluster.Remains, others []Remains) (votes int) {
	electable := slices.Contains(left.Voters, left.Node)
	if electable {
		votes++
	}
	others = slices.DeleteFunc(slices.Clone(others), func(r Remains) bool { return !slices.Contains(left.Voters, r.Node) })
	electable = electable || slices.ContainsFunc(others, func(r Remains) bool { return r.Term == left.Term && r.Index == left.Index })
	for _, r := range others {
		if l := left.State.Lease(r.Node); electable || l == nil || r.Index >= l.Applied {
			votes++
		}
	}
	return votes
}

// noneRuns returns an error if another node still listens.
func noneRuns(ctx context.Context, left *cluster.Remains) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	errs := make([]error, len(left.State.Nodes))
	fleet.ForAll(left.State.Nodes, len(errs), func(i int, x *meta.Node) {
		if x.ID == left.Node || x.State == meta.Gone {
			return
		}
		if c, err := network.At(x.Address).DialContext(ctx, "tcp", x.Address); err == nil {
			_ = c.Close()
			errs[i] = api.Errorf(api.CodeConflict, "node %s is still running at %s: if it can form a quorum with other nodes, start them; otherwise stop it and pass its file (\"isergate cluster recover --save FILE\" there)", x.ID, x.Address)
		}
	})
	return errors.Join(errs...)
}

// bucketOpener opens a bucket with the site's credentials.
type bucketOpener func(ctx context.Context, url string) (objectstore.Bucket, error)

// openPresent opens a bucket, but creates no missing directory.
func openPresent(ctx context.Context, url string, o objectstore.Options) (objectstore.Bucket, error) {
	location, err := objectstore.ParseURL(url)
	if err == nil {
		err = buckets.CheckExists(location)
	}
	if err != nil {
		return nil, err
	}
	return objectstore.Open(ctx, url, o)
}

// errLeftoverUnread marks a first import or a purge whose bucket cannot be read. It may have stayed in
// a bucket that the site has left, and must not keep the other volumes from being recovered.
var errLeftoverUnread = errors.New("the bucket of an unfinished import or purge cannot be read")

// allStored calls stored for each volume, several at a time.
func allStored(ctx context.Context, volumes []*meta.Volume, open bucketOpener) (all []volumelog.VolumeInfo, err error) {
	opened := map[string]objectstore.Bucket{}
	defer func() {
		for _, b := range opened {
			err = errors.Join(err, b.Close())
		}
	}()
	all = make([]volumelog.VolumeInfo, len(volumes))
	var rest []int
	for i, v := range volumes { // the first volume of each bucket opens it
		if opened[v.Bucket] != nil {
			rest = append(rest, i)
		} else if all[i], err = stored(ctx, opened, v, open); err != nil {
			return nil, err
		}
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(16)
	for _, i := range rest {
		g.Go(func() (err error) {
			all[i], err = stored(ctx, opened, volumes[i], open)
			return err
		})
	}
	return all, g.Wait()
}

// stored returns what a volume's bucket tells, as far as it can be read; the zero value if it holds nothing of it. Buckets that were opened are kept.
func stored(ctx context.Context, opened map[string]objectstore.Bucket, v *meta.Volume, open bucketOpener) (volumelog.VolumeInfo, error) {
	fail := func(err error) (volumelog.VolumeInfo, error) {
		leftover := v.Importer != uuid.Nil || v.Deleting != nil && v.Deleting.Purge
		if leftover && ctx.Err() == nil {
			return volumelog.VolumeInfo{Err: errLeftoverUnread}, nil
		}
		return volumelog.VolumeInfo{}, fmt.Errorf(`volume %s: cannot determine the last write in its bucket: %w; `+
			`if that bucket is lost for good, run "isergate recovery rebuild" on a mirror instead`, v.Name, buckets.Advised(err))
	}
	b := opened[v.Bucket]
	if b == nil {
		var err error
		if b, err = open(ctx, v.Bucket); err != nil {
			return fail(err)
		}
		opened[v.Bucket] = b
	}
	x, err := volumelog.Inspect(ctx, b, v.ID, false)
	if errors.Is(err, volumelog.ErrNoVolume) {
		return volumelog.VolumeInfo{}, nil
	}
	if err != nil {
		return fail(err)
	}
	return x, nil
}

// inherit finds the node that goes on with a volume, the first of those that have as much. That must have everything that the bucket has. If it is not known to, a lost node stays the owner, until it comes back
// or the volume is deleted and restored.
func inherit(all []Remains, c *meta.Configuration, lost []uuid.UUID, there *volumelog.VolumeInfo) (heir meta.Heir, out RecoveredVolume) {
	heir.Volume, heir.Above = c.Volume, there.Epoch
	out.BucketEpoch, out.BucketLSN = there.Written, there.LSN
	var best *Copy
	for i := range all {
		for k := range all[i].Copies {
			x := &all[i].Copies[k]
			if x.Volume != c.Volume {
				continue
			}
			heir.Above = max(heir.Above, x.Promised)
			if best == nil || x.newer(best) {
				best, heir.Member = x, meta.Member{Node: all[i].Node, Incarnation: x.Incarnation, Journal: all[i].Journal}
			}
		}
	}
	if best != nil {
		out.Node, out.Epoch, out.LSN, out.Time = heir.Node, best.Epoch, best.LSN, best.Time
	}
	switch {
	case there.Err != nil:
		out.Waits = fmt.Sprintf("Part of the bucket is unreadable, so the newest replica may be behind it: %v. Repair the bucket, or use a newer isergate if one wrote to it, and repeat the recovery.", there.Err)
	case best == nil || best.LSN < there.LSN:
		out.Waits = "All surviving replicas are older than the bucket. Once the cluster is serving, run: isergate lun unmap, volume delete --lost, volume restore."
	case best.Epoch < there.Written:
		// The two are the same up to where that owner's epoch began, and nothing that is left tells where that is.
		out.Waits = fmt.Sprintf("The newest replica ends in epoch %d, and a later owner, of epoch %d, has written to the bucket: they may differ. Bring back a lost node if "+
			"you can. \"volume delete --lost\" and \"volume restore\" would discard the replica's writes that are not in the bucket.", best.Epoch, there.Written)
	default: // only what is committed is in the bucket, and an epoch begins with all that was committed before it
		return heir, out
	}
	heir.Member = meta.Member{}
	for _, m := range c.InSync {
		if slices.Contains(lost, m.Node) && (heir.Node == uuid.Nil || m.Node == c.Owner) {
			heir.Member = m
		}
	}
	if heir.Node == uuid.Nil && len(lost) > 0 {
		heir.Member = meta.Member{Node: lost[0], Incarnation: uuid.New()}
	}
	return heir, out
}

// LeaveCluster has a node whose gateway does not run forget its cluster, so that it can join one as the same node, with the copies of volumes that it holds. It returns where the rest is kept: see cluster.Leave.
func LeaveCluster(o Options) (kept string, err error) {
	n, err := openStopped(seam.Machine{}, o)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, n.releaseStopped()) }()
	left, err := cluster.Inspect(n.clusterDir())
	if err == nil && len(left.Voters) == 1 && left.Voters[0] == left.Node { // if its log cannot be read nobody knows
		return "", api.Errorf(api.CodeConflict, "this node is the only member of its cluster, and leaving would discard its volumes: if they are not needed, delete %s", n.cfg.DataDir)
	}
	return cluster.Leave(n.clusterDir())
}
