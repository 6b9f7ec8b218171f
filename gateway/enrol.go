package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/internal/jobs"
)

const (
	joinAttempt = time.Minute
	recordWait  = 5 * time.Second // for the bucket at the start of an empty node
)

// isUnused reports whether a node has nothing of its own, and has never been a cluster member.
func (n *Node) isUnused() bool {
	s := n.catalog.State()
	return n.member == nil && isBlank(&s) && !cluster.WasMember(n.clusterDir())
}

// checkEnrolment keeps an unused node that belongs in a cluster from passing for a healthy site of its
// own. It reports whether the node is such a one.
func (n *Node) checkEnrolment(ctx context.Context) bool {
	if n.cfg.Cluster.Listen == "" || !n.isUnused() {
		return false
	} else if n.cfg.Cluster.TokenFile == "" {
		return n.wasRecordedAsMember(ctx)
	}
	n.unjoined.Store(new(""))
	n.events.Emit("info", "node_not_joined", uuid.Nil, "this node is joining its cluster")
	return true
}

// enrol joins the cluster of cluster.token_file, if there is one. It ends the fault when the node is
// used in another way.
func (n *Node) enrol() {
	retry := n.cfg.Cluster.TokenFile != ""
	n.term.Once(jobs.Job{Name: "cluster-join", MaxRetry: 5 * time.Second, Run: func(context.Context) error {
		if retry = retry && n.isUnused() && n.tryJoin(); n.isUnused() {
			return errors.New(cmp.Or(*n.unjoined.Load(), "this node is not a cluster member yet"))
		}
		if !cluster.WasMember(n.clusterDir()) { // a new member restarts
			n.unjoined.Store(nil)
			n.events.End("node_not_joined", uuid.Nil)
		}
		return nil
	}})
}

func (n *Node) reportUnjoined(why string) {
	if was := n.unjoined.Swap(&why); was == nil || *was != why {
		n.events.Emit("warning", "node_not_joined", uuid.Nil, "this node is not a cluster member yet: "+why)
	}
}

// tryJoin uses cluster.token_file, which holds a token and optionally the node to replace.
func (n *Node) tryJoin() (retry bool) {
	text, err := textfile.Read(n.cfg.Cluster.TokenFile)
	if err == nil {
		token, replace, _ := strings.Cut(strings.TrimSpace(string(text)), "\n")
		ctx, cancel := context.WithTimeout(n.ctx, joinAttempt)
		defer cancel()
		err = n.JoinCluster(ctx, api.JoinCluster{Token: token, Replace: strings.TrimSpace(replace)})
	}
	if err != nil && n.ctx.Err() == nil && n.isUnused() {
		n.reportUnjoined(err.Error())
	}
	return api.CodeOf(err) == api.CodeUnavailable
}

// wasRecordedAsMember looks for this node's address in the site records of its bucket. It is there
// if a member has lost its disk, or if a lost site is being rebuilt.
func (n *Node) wasRecordedAsMember(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, recordWait)
	defer cancel()
	b, err := n.buckets.Open(ctx, n.buckets.Home())
	if err != nil {
		return false
	}
	records, _ := standby.ReadRecords(ctx, b, &n.keys) // an unreadable record shows nothing
	for _, r := range records {
		if x := r.MemberAt(n.cfg.Cluster.Address()); x != nil {
			n.reportUnjoined(fmt.Sprintf("its data directory is new, but the bucket records its address as that of member %s", x.Name))
			return true
		}
	}
	return false
}
