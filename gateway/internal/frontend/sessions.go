package frontend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// Sessions describes all sessions.
func (f *Frontend) Sessions() []api.Session {
	f.mu.RLock()
	names := catalog.State{Hosts: f.hosts}
	f.mu.RUnlock()
	out := []api.Session{}
	for _, s := range f.Server.Sessions() {
		session := api.Session{
			Target: s.Target, Initiator: s.Initiator, Alias: s.Alias, ISID: fmt.Sprintf("%x", s.ISID[:]), TSIH: s.TSIH, Discovery: s.Discovery,
			Transport: s.Transport, Started: s.Started.UTC(), Running: s.Running, Commands: s.Commands, Connections: []string{},
			Provider: providerOf(s), Device: s.Device, Link: s.Link, HostName: names.HostName(s.Initiator), Load: f.loads.of(&s),
		}
		session.Unresponsive = len(s.Connections) > 0
		for _, c := range s.Connections {
			session.Connections, session.Unresponsive = append(session.Connections, c.Remote), session.Unresponsive && c.Unresponsive
		}
		out = append(out, session)
	}
	f.attached.AddGuestLUNs(out)
	slices.SortFunc(out, func(a, b api.Session) int {
		return cmp.Or(cmp.Compare(a.Target, b.Target), cmp.Compare(a.Initiator+a.ISID, b.Initiator+b.ISID))
	})
	return out
}

// SessionsOf counts the normal sessions of a target; of all targets if target is empty.
func (f *Frontend) SessionsOf(target string) (count int) {
	for _, s := range f.Server.Sessions() {
		if !s.Discovery && (target == "" || s.Target == target) {
			count++
		}
	}
	return count
}

// SessionCounts counts the normal sessions of each target.
func (f *Frontend) SessionCounts() map[string]int {
	counts := map[string]int{}
	for _, s := range f.Server.Sessions() {
		if !s.Discovery {
			counts[s.Target]++
		}
	}
	return counts
}

// revocation ends the sessions of an initiator whose ACL entry was removed or changed.
type revocation struct {
	done chan struct{}
	err  error // set before done is closed
}

// revokeLocked starts ending the sessions that lose their access under the next catalogue.
func (f *Frontend) revokeLocked(was, next *catalog.Target) {
	for _, acl := range was.ACLs {
		var now *catalog.ACL
		if next != nil {
			now = next.ACL(acl.Initiator)
		}
		if now == nil && !f.Open(was.Name) || now != nil && !stillAccepts(now, &acl) {
			r := &revocation{done: make(chan struct{})}
			f.revoking[r] = true
			go f.revoke(r, acl.Initiator, was.Name)
		}
	}
}

// stillAccepts reports whether an entry was not replaced, and kept its credentials or is rotating away from them.
func stillAccepts(now, was *catalog.ACL) bool {
	rotating := was.CHAP != nil && was.CHAP.Equal(now.Previous)
	return now.Revision == was.Revision && (was.CHAP.Equal(now.CHAP) || rotating)
}

func (f *Frontend) revoke(r *revocation, initiator, target string) {
	ctx, cancel := context.WithTimeout(context.Background(), logoutTimeout)
	defer cancel()
	if r.err = f.Server.DropInitiator(ctx, initiator, target); r.err != nil {
		f.log.Error("cannot close the sessions of a changed or removed ACL entry", "initiator", initiator, "target", target, "err", r.err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.revoking, r)
	close(r.done)
}

// AwaitRevoked returns when the sessions that Publish has revoked so far have ended.
func (f *Frontend) AwaitRevoked() (err error) {
	f.mu.RLock()
	pending := maps.Clone(f.revoking)
	f.mu.RUnlock()
	for r := range pending {
		<-r.done
		err = errors.Join(err, r.err)
	}
	return err
}
