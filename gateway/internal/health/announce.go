package health

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	// hold is how long a problem must be present, or absent, before that is announced. Failovers and
	// single failed requests end sooner. See alreadyHeld for the exceptions.
	hold = 10 * time.Second
	// maxNamed bounds the volumes and the hosts that a record and a message name.
	maxNamed = 20
)

// openRecord is a problem that has been open for hold. It stays until the webhook knows its end, so
// a notification survives restarts, a change of coordinator and an outage of the receiver.
type openRecord struct {
	Problem api.Problem `json:"problem"` // without the detail, and with at most maxNamed volumes and hosts
	Volumes int         `json:"volumes"`
	Closed  *time.Time  `json:"closed,omitempty"`
	Sent    string      `json:"sent,omitempty"`    // the revision that the webhook knows as open
	Failure string      `json:"failure,omitempty"` // why the last delivery failed
}

// revision changes when an open problem is worth another message.
func revision(p *api.Problem) string {
	switch {
	case p.Dismissed:
		return ""
	case p.Code == api.ProblemWritesLost:
		return p.Summary + p.LastLoss.String()
	case p.Code == api.ProblemGuardLifted:
		return p.Summary
	}
	return string(p.Severity)
}

// announcer keeps the records under one prefix in line with the problems, and delivers the changes.
type announcer struct {
	m      *Monitor
	store  Store
	prefix string

	changing  map[string]time.Time // since when a problem has differed from its record, by holdKeys
	pause     backoff.Backoff
	retryAt   time.Time // zero unless the last delivery failed
	repeated  time.Time // when Alertmanager last got all open problems
	refreshed time.Time // when the records last took over the names of nodes and volumes
}

func (m *Monitor) announcer(store Store, prefix string) *announcer {
	return &announcer{m: m, store: store, prefix: prefix, changing: map[string]time.Time{}, pause: backoff.New(2*time.Second, time.Minute)}
}

func (a *announcer) step(ctx context.Context, now time.Time, problems []api.Problem) {
	records := map[string]*openRecord{}
	for key, value := range a.store.Records(a.prefix) {
		if r := decode[openRecord](value); r != nil {
			records[strings.TrimPrefix(key, a.prefix)] = r
		}
	}
	a.track(now, records, problems)
	if saveRecords(ctx, a.store, a.prefix, records) {
		a.deliver(ctx, now, records)
		saveRecords(ctx, a.store, a.prefix, records)
	}
}

// track opens, updates and closes records.
func (a *announcer) track(now time.Time, records map[string]*openRecord, problems []api.Problem) {
	changing := map[string]time.Time{}
	held := func(p *api.Problem) bool {
		keys := holdKeys(p, records[p.ID])
		lasted := func(key string) bool { return now.Sub(cmp.Or(a.changing[key], now)) >= hold }
		if alreadyHeld(p, records[p.ID]) || slices.ContainsFunc(keys, lasted) {
			return true
		}
		for _, key := range keys {
			changing[key] = cmp.Or(a.changing[key], now)
		}
		return false
	}
	refresh := now.Sub(a.refreshed) >= hold
	if refresh {
		a.refreshed = now
	}
	for _, p := range problems {
		// A node whose link flaps is slow and down in turn, and may be neither for long. Its time as a
		// slow node runs on while it is down.
		if node, down := strings.CutPrefix(p.ID, string(api.ProblemNodeDown)+":"); down {
			slow := string(api.ProblemNodeSlow) + ":" + node
			if since, timed := a.changing[slow]; timed {
				changing[slow] = since
			}
		}
		if p.Code == api.ProblemWebhookFailing { // it would arrive only when it is over
			continue
		}
		p.Hosts = p.Hosts[:min(len(p.Hosts), maxNamed)]
		live := p.LiveVolumes()
		if len(live) > 0 { // otherwise undecided needs the entries of the trash
			p.Volumes = live
		}
		r, named := records[p.ID], p.Volumes[:min(len(p.Volumes), maxNamed)]
		if r != nil && r.Closed == nil && revision(&r.Problem) == revision(&p) {
			// undecided needs to know where a problem has spread. That sends no message.
			known := includes(r.Problem.Nodes, p.Nodes) && includes(r.Problem.Volumes, named) && slices.Equal(r.Problem.Hosts, p.Hosts)
			if !refresh || known {
				continue
			}
		} else if !held(&p) {
			continue
		}
		if r == nil {
			r = new(openRecord)
			records[p.ID] = r
		}
		// A detail quotes other programs, so it may hold anything.
		r.Volumes, r.Closed = len(live), nil
		p.Detail, p.Volumes, p.Trashed = "", named, nil
		p.SilencedUntil = time.Time{}
		r.Problem = p
	}
	for id, r := range records {
		if r.Closed == nil && !slices.ContainsFunc(problems, func(p api.Problem) bool { return p.ID == id }) && held(&r.Problem) {
			r.Closed = new(cmp.Or(a.changing[id], now).UTC())
		}
	}
	a.changing = changing
}

// alreadyHeld reports whether a change needs no hold. Lost writes are certain, and a stall or a silent host
// has lasted for longer than hold when it is found. r may be nil.
func alreadyHeld(p *api.Problem, r *openRecord) bool {
	opens := r == nil || r.Closed != nil
	lasted := p.Code == api.ProblemVolumeStalled || p.ID == string(api.ProblemHostCutOff)+":"+cutByNetwork
	return p.Code == api.ProblemWritesLost || opens && lasted
}

// holdKeys returns the keys under which a change of a problem is timed. Every volume that moves
// passes through two problems briefly, so those open only if they last for one volume.
func holdKeys(p *api.Problem, r *openRecord) (keys []string) {
	transitional := p.Code == api.ProblemVolumeNotServed || p.Code == api.ProblemContractUnmet
	if open := r != nil && r.Closed == nil; open || !transitional || len(p.Volumes) == 0 {
		return []string{p.ID}
	}
	for _, name := range p.Volumes {
		keys = append(keys, p.ID+"/"+name)
	}
	return keys
}

func includes(all, some []string) bool {
	return !slices.ContainsFunc(some, func(s string) bool { return !slices.Contains(all, s) })
}

// deliver sends the changes that the webhook does not know, oldest problem first, up to a failure.
func (a *announcer) deliver(ctx context.Context, now time.Time, records map[string]*openRecord) {
	send := func(event string, at time.Time, r *openRecord) bool {
		if now.Before(a.retryAt) {
			return false
		}
		err := a.m.send(ctx, message{Event: event, Time: at.UTC(), Problem: &r.Problem, VolumeCount: r.Volumes})
		switch failing := !a.retryAt.IsZero(); {
		case err == nil && failing:
			a.m.opt.Events.Emit("info", "webhook_works", uuid.Nil, "the webhook accepts messages again")
		case err != nil && !failing && ctx.Err() == nil:
			a.m.opt.Events.Emit("warning", "webhook_failing", uuid.Nil, err.Error()+"; the gateway keeps trying")
		}
		if a.retryAt = (time.Time{}); err != nil {
			if a.retryAt = now.Add(a.pause.Next()); ctx.Err() == nil {
				r.Failure = err.Error()
			}
			return false
		}
		a.pause.Reset()
		return true
	}
	oldestFirst := func(x, y *openRecord) int {
		return cmp.Or(x.Problem.Since.Compare(y.Problem.Since), cmp.Compare(x.Problem.ID, y.Problem.ID))
	}
	silences := a.m.opt.Ledger.Silences(now)
	repeat := a.m.opt.Webhook().Format == "alertmanager" && now.Sub(a.repeated) >= repeatEvery
	for _, r := range slices.SortedFunc(maps.Values(records), oldestFirst) {
		if a.m.opt.Webhook().URL == "" {
			r.Failure = ""
			// Another node may have a webhook, and be down.
			if r.Closed != nil && (r.Sent == "" || now.Sub(*r.Closed) > 24*time.Hour) {
				delete(records, r.Problem.ID)
			}
			continue
		}
		// A silence holds back news. What the receiver already knows is still repeated and closed.
		current := revision(&r.Problem)
		news := current != r.Sent && silencedUntil(silences, &r.Problem).IsZero()
		if current != "" && (news || repeat && current == r.Sent && r.Closed == nil) {
			event, at := "updated", now
			if r.Sent == "" {
				event, at = "opened", r.Problem.Since
			}
			if !send(event, at, r) {
				return
			}
			r.Sent = current
		}
		if r.Sent != "" && (r.Closed != nil || r.Problem.Dismissed) {
			if !send("closed", *cmp.Or(r.Closed, &now), r) {
				return
			}
			r.Sent = ""
		}
		if r.Failure = ""; r.Closed != nil {
			delete(records, r.Problem.ID)
		}
	}
	if repeat {
		a.repeated = now
	}
}

// saveRecords replaces the records under a prefix if they have changed, and reports success.
func saveRecords[T any](ctx context.Context, store Store, prefix string, records map[string]*T) bool {
	want := make(map[string]string, len(records))
	for id, r := range records {
		want[prefix+id] = encode(r)
	}
	if maps.Equal(want, store.Records(prefix)) {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	return store.UpdateRecords(ctx, func(all map[string]string) {
		maps.DeleteFunc(all, func(key, _ string) bool { return strings.HasPrefix(key, prefix) })
		maps.Copy(all, want)
	}) == nil
}
