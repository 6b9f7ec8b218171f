package jobs

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/internal/invariants"
	"github.com/isergate/isergate/objectstore/backoff"
)

// Term holds the jobs of one subject while this node is responsible for it. Its methods may be
// called concurrently. Those that add work do nothing once it has ended.
type Term struct {
	s       *Scheduler
	parent  *Term
	subject Subject
	ctx     context.Context
	cancel  context.CancelFunc
	ending  sync.Once

	// Guarded by Scheduler.mu.
	entries  map[*entry]bool
	children []*Term
	deferred []func()
}

// Begin starts a term. Its jobs stop when ctx ends; the caller must still call End to wait for them.
// A nil scheduler runs jobs that nothing lists.
func (s *Scheduler) Begin(ctx context.Context, subject Subject) *Term {
	t := &Term{s: cmp.Or(s, new(Scheduler)), subject: subject, entries: map[*entry]bool{}}
	t.ctx, t.cancel = context.WithCancel(ctx)
	return t
}

// For starts a term that ends with t at the latest.
func (t *Term) For(subject Subject) *Term {
	child := t.s.Begin(t.ctx, subject)
	child.parent = t
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	t.children = append(t.children, child)
	return child
}

// Add schedules job for the rest of the term, and connects task to it unless that is nil.
func (t *Term) Add(task *Task, job Job) { t.add(cmp.Or(task, new(Task)), job, false) }

// Once runs job until it has succeeded.
func (t *Term) Once(job Job) {
	task := new(Task)
	task.Raise()
	t.add(task, job, true)
}

// Tick calls f after each period. It is for work that cannot fail, and is not listed.
func (t *Term) Tick(period time.Duration, f func(context.Context)) {
	t.Add(nil, Job{Period: period, First: period, Run: func(ctx context.Context) error { f(ctx); return nil }})
}

func (t *Term) add(task *Task, job Job, once bool) {
	_, known := Kinds[job.Name]
	invariants.True("K5: a named job is in Kinds", known || job.Name == "")
	most := cmp.Or(job.MaxRetry, min(job.Period, 5*time.Minute), time.Minute)
	e := &entry{
		Job: job, term: t, task: task, once: once, lock: make(chan struct{}, 1),
		status: Status{Name: job.Name, Subject: t.subject, Period: job.Period, Next: time.Now()},
		retry:  backoff.New(min(cmp.Or(job.Retry, time.Second), most), most),
	}
	if job.Period > 0 {
		e.due = time.Now().Add(job.First)
	}
	task.mu.Lock()
	defer task.mu.Unlock()
	s := t.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.ctx.Err() != nil {
		return
	}
	if s.listed == nil {
		s.listed, s.failing = map[*entry]bool{}, map[*entry]bool{}
	}
	if t.entries[e] = true; job.Name != "" {
		s.listed[e] = true
	}
	task.setLocked(e)
	e.timer = time.AfterFunc(0, e.wake)
}

// Defer has End call f, after the jobs have stopped. Call it before the term can end.
func (t *Term) Defer(f func()) {
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	t.deferred = append(t.deferred, f)
}

// End cancels the term's jobs and calls of Task.Do, and waits for them. It may be called again, but
// not by one of those jobs.
func (t *Term) End() { t.ending.Do(t.end) }

func (t *Term) end() {
	s := t.s
	t.cancel()
	s.mu.Lock()
	entries := slices.Collect(maps.Keys(t.entries))
	s.mu.Unlock()
	for _, e := range entries {
		e.task.disconnect(e)
		e.lock <- struct{}{}
		s.mu.Lock()
		e.removeLocked()
		s.mu.Unlock()
	}
	s.mu.Lock()
	children, deferred := slices.Clone(t.children), t.deferred
	s.mu.Unlock()
	for _, child := range children {
		child.End()
	}
	for _, f := range slices.Backward(deferred) {
		f()
	}
	if t.parent != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		t.parent.children = slices.DeleteFunc(t.parent.children, func(c *Term) bool { return c == t })
	}
}

// Each keeps one term for each key, such as the buckets that a node looks after while it coordinates.
// It asks for the keys after each period, and when its result is raised. begin must return a new
// result of t.For.
func Each[K comparable](t *Term, period time.Duration, keys func() []K, begin func(K) *Term) *Task {
	terms, task := map[K]*Term{}, new(Task)
	t.Add(task, Job{Period: period, First: period, Run: func(context.Context) error {
		wanted := keys()
		for key, term := range terms {
			if !slices.Contains(wanted, key) {
				term.End()
				delete(terms, key)
			}
		}
		for _, key := range wanted {
			if terms[key] == nil {
				terms[key] = begin(key)
			}
		}
		return nil
	}})
	return task
}
