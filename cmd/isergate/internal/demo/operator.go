package demo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/backoff"
)

// The user may detach the disk, revert it and attach it again, as "volume revert" advises. The host
// then fails, and the nodes' audit logs tell that from a fault.

// auditWait is how long a command may take to appear in an audit log after the host has noticed it.
const auditWait = 15 * time.Second

var errDetached = fmt.Errorf(`the disk is detached from the host: run "isergate volume attach %s %s"`, volume, hostName)

// runHost runs the host's load until it fails for a reason other than the user's commands.
func (s *site) runHost(ctx context.Context) error {
	for {
		failure := s.host.work(ctx)
		deadline, told := time.Now().Add(auditWait), false
		for s.host.failed() != nil && ctx.Err() == nil {
			s.turn.Lock()
			err := s.followOperator(ctx)
			s.turn.Unlock()
			switch {
			case errors.Is(err, errDetached):
				if deadline = time.Now().Add(auditWait); !told {
					fmt.Fprintf(s.Out, "\nThe disk was detached, so the host has stopped. It continues after \"isergate volume attach %s %s\".\n"+
						"It is built in, so skip any printed commands that are to run on %[2]s.\n", volume, hostName)
				}
				told = true
			case err != nil:
				return err
			case s.host.failed() != nil && time.Now().After(deadline):
				return failure
			}
			_ = backoff.Sleep(ctx, 200*time.Millisecond) // the loop sees the end of ctx
		}
		if ctx.Err() != nil {
			return failure
		}
	}
}

// followOperator connects the host again if the user has detached or reverted its disk since its login.
// It returns errDetached until the disk is back. The caller has the turn.
func (s *site) followOperator(ctx context.Context) error {
	if s.cluster == nil { // a rebuild has failed
		return nil
	}
	attached, err := s.first().API.Attachments(ctx, volume, hostName)
	writable := slices.ContainsFunc(attached, func(a api.Attachment) bool { return a.Snapshot == "" && !a.ReadOnly })
	if api.CodeOf(err) == api.CodeNotFound || err == nil && !writable {
		return errDetached
	}
	detached, reverted := s.operatorActions(ctx)
	if !detached && !reverted {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	s.host.disconnect()
	if err := s.connect(ctx); err != nil {
		return err
	}
	if err := s.host.resume(ctx, reverted); err != nil {
		return err
	}
	if reverted {
		fmt.Fprintln(s.Out, "\nThe host has the reverted disk back, and checks its reads against that content from now on.")
	} else {
		fmt.Fprintln(s.Out, "\nThe host has its disk back, and every byte matches.")
	}
	return nil
}

// operatorActions reports what was done to the disk since the host's login.
func (s *site) operatorActions(ctx context.Context) (detached, reverted bool) {
	v, _ := s.first().API.Volume(ctx, volume) // without it, only commands that name the volume count
	for _, n := range s.cluster.Nodes {
		entries, _ := n.API.Audit(ctx) // a node may be down
		for _, e := range entries {
			name, action := volumeInPath(e.Path), e.Action
			ofDisk := name == volume || name != "" && name == v.UUID
			if ofDisk && e.Outcome == "ok" && e.Time.After(s.loggedIn) {
				detached = detached || action == "detachVolume" || action == "detachAll"
				reverted = reverted || action == "revertVolume" || action == "rollbackVolume"
			}
		}
	}
	return detached, reverted
}

func volumeInPath(path string) string {
	rest, _ := strings.CutPrefix(path, "/v1/volumes/")
	name, _, _ := strings.Cut(rest, "/")
	return name
}
