package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore"
)

// tasks are the handles of a mirror's jobs.
type tasks struct {
	poll, probe, audit, orphans, sweep, beat jobs.Task
	lists, scrubs                            backlog
	duties                                   *jobs.Task
}

// schedule adds the mirror's jobs. Those of CopyOnly run while the site is active, and those of Full
// while this node leads.
func (m *Mirror) schedule() {
	opt, t := &m.set.opt, &m.tasks
	t.duties = jobs.Each(m.term, opt.Poll, m.duties, func(d Duty) *jobs.Term {
		term := m.term.For(jobs.Subject{Mirror: m.Name})
		if d == Full {
			m.scheduleLeader(term)
			return term
		}
		m.add(term, &t.audit, jobs.Job{Name: "mirror-audit", Period: opt.Probe, First: opt.Probe, Retry: opt.Probe, MaxRetry: opt.Probe, Run: (&auditor{Mirror: m}).audit})
		m.add(term, &t.orphans, jobs.Job{Name: "mirror-deleted-volumes", MaxRetry: m.sweepEvery(), Run: m.copyOrphans})
		m.add(term, &t.lists.Task, jobs.Job{Name: "mirror-working-sets", MaxRetry: 10 * time.Minute, Next: t.lists.next, Run: t.lists.run})
		m.add(term, &t.scrubs.Task, jobs.Job{Name: "mirror-scrub", Retry: 30 * time.Minute, MaxRetry: 24 * time.Hour, Next: t.scrubs.next, Run: t.scrubs.run})
		term.Add(nil, jobs.Job{Name: "mirror-deletion-records", Period: m.sweepEvery(), Run: m.flushRecords})
		return term
	})
	m.term.Add(&t.probe, jobs.Job{
		Name: "mirror-probe", Period: opt.Probe + time.Second, MinPause: time.Second, MaxRetry: 5 * time.Second,
		Run: func(ctx context.Context) error { return m.explain(m.probe(ctx)) },
	})
	m.term.Add(&t.poll, jobs.Job{Period: opt.Poll, Run: func(context.Context) error { m.reconcile(); return nil }})
	m.term.Defer(m.endBeats)
}

func (m *Mirror) duties() []Duty {
	switch {
	case m.leads():
		return []Duty{CopyOnly, Full}
	case m.duty() == Inactive:
		return nil
	}
	return []Duty{CopyOnly}
}

func (m *Mirror) scheduleLeader(term *jobs.Term) {
	w, t := newSweeper(m), &m.tasks
	term.Defer(func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.withheld, m.swept = nil, false
	})
	m.mu.Lock()
	m.rescanLocked()
	m.mu.Unlock()
	m.add(term, &t.sweep, jobs.Job{Name: "mirror-deletions", Period: w.every, Retry: time.Minute, MaxRetry: w.every, Run: func(ctx context.Context) error {
		return t.orphans.Do(ctx, ctx.Err, w.sweep) // a copy of a deleted volume must not race its purge
	}})
	m.add(term, &t.beat, jobs.Job{Name: "mirror-heartbeat", Period: max(beatEvery, m.set.opt.Poll), Retry: beatEvery, Run: m.beat})
}

// add schedules a job that needs the mirror. It makes no request until a probe has succeeded, and
// leaves a fault that also stops the uploads to their problem.
func (m *Mirror) add(term *jobs.Term, task *jobs.Task, job jobs.Job) {
	run := job.Run
	job.Run = func(ctx context.Context) error {
		m.mu.Lock()
		err := m.await(ctx, m.mu, func() bool { return m.active && (m.down != nil || m.nonce != "") })
		err = cmp.Or(err, m.down)
		m.mu.Unlock()
		if err != nil {
			return jobs.Wait(m.explain(err))
		}
		if err = m.explain(run(ctx)); err != nil && task.Status().Err == nil {
			m.tasks.probe.Raise() // an outage must be known before the grace period ends
		}
		if err != nil && m.streamFails(objectstore.Classify(err)) {
			return jobs.Wait(err)
		}
		return err
	}
	term.Add(task, job)
}

// streamFails reports whether a volume is Failing with an error of the given class.
func (m *Mirror) streamFails(class objectstore.Class) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.streams {
		if s.err != nil && !s.diverged() && objectstore.Classify(s.err) == class {
			return true
		}
	}
	return false
}

// resume ends the retry delay of the jobs that have waited for the mirror.
func (t *tasks) resume() {
	for _, task := range []*jobs.Task{&t.audit, &t.orphans, &t.sweep, &t.beat, &t.lists.Task, &t.scrubs.Task} {
		if task.Status().Err != nil {
			task.Retry()
		}
	}
}

// explained is an error whose text has been through Config.Explain.
type explained struct {
	error
	text string
}

func (e explained) Error() string { return e.text }
func (e explained) Unwrap() error { return e.error }

func (m *Mirror) explain(err error) error {
	if err == nil || m.Explain == nil {
		return err
	}
	return explained{err, m.Explain(m, err)}
}

// backlog is a job that works on the volumes that have asked for it.
type backlog struct {
	jobs.Task
	mu  sync.Mutex // guards due, and the fields of its requests
	due map[uuid.UUID]*request
}

type request struct {
	work   func(context.Context) error
	failed bool
}

// ask replaces a volume's request. Nil withdraws it.
func (b *backlog) ask(id uuid.UUID, work func(context.Context) error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.due == nil {
		b.due = map[uuid.UUID]*request{}
	}
	if r := b.due[id]; r != nil && r.failed {
		b.Retry()
	}
	if b.due[id] = (&request{work: work}); work == nil {
		delete(b.due, id)
	}
	b.Wake()
}

func (b *backlog) next(now time.Time) time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.due) == 0 {
		return time.Time{}
	}
	return now
}

// run tries each new request. It repeats failed ones only until one fails, so a retry costs little.
func (b *backlog) run(ctx context.Context) (first error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for id, r := range maps.Clone(b.due) {
		if r.failed && first != nil {
			continue
		}
		b.mu.Unlock()
		err := r.work(ctx)
		b.mu.Lock()
		if r.failed = err != nil; r.failed {
			first = cmp.Or(first, fmt.Errorf("volume %s: %w", id, err))
		} else if b.due[id] == r {
			delete(b.due, id)
		}
	}
	return first
}
