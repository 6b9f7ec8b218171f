package iscsi

import (
	"sync"
	"time"
)

// workers are goroutines that run tasks and receive connections, and are used again: their stacks have grown to what a command needs, and the
// last one that became idle is the next one to run, because what it needs is still in the caches.
// How many there are at most follows from the connections and the command windows of the sessions.
type workers struct {
	mu     sync.Mutex
	idle   []*worker   // guarded by mu; a stack
	least  int         // how many were idle all the time since the last trim; guarded by mu
	timer  *time.Timer // of trim; nil while nobody is idle; guarded by mu
	closed bool        // guarded by mu
}

// worker is one goroutine.
type worker struct {
	next chan job // capacity 1; the zero job ends it
}

// job is what a worker does: it runs a task, receives a connection, or answers its durable writes.
type job struct {
	task   *Task
	conn   *conn
	answer *conn
}

func (j job) do() {
	switch {
	case j.task != nil:
		j.task.run()
	case j.answer != nil:
		j.answer.answer()
	default:
		j.conn.run()
	}
}

// workerIdle is how long an idle worker stays: twice as long at most.
const workerIdle = 10 * time.Second

func newWorkers() *workers { return new(workers) }

// run has j done by an idle worker, or by a new one. It does not wait.
func (w *workers) run(j job) {
	w.mu.Lock()
	n := len(w.idle) - 1
	if n < 0 {
		w.mu.Unlock()
		go w.work(j)
		return
	}
	k := w.idle[n]
	w.idle[n] = nil
	w.idle = w.idle[:n]
	w.least = min(w.least, n)
	w.mu.Unlock()
	k.next <- j
}

func (w *workers) work(j job) {
	k := &worker{next: make(chan job, 1)}
	for j != (job{}) {
		j.do()
		if !w.rest(k) {
			return
		}
		j = <-k.next
	}
}

// rest makes k idle. It is false if k is to end.
func (w *workers) rest(k *worker) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return false
	}
	w.idle = append(w.idle, k)
	if w.timer == nil {
		w.least = 0
		w.timer = time.AfterFunc(workerIdle, w.trim)
	}
	return true
}

// trim ends the workers that nobody needed since the last trim.
func (w *workers) trim() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer == nil {
		return
	}
	w.endLocked(w.least)
	w.least = len(w.idle)
	if w.least == 0 {
		w.timer = nil
		return
	}
	w.timer.Reset(workerIdle)
}

// endLocked ends the n workers that have been idle for the longest time.
func (w *workers) endLocked(n int) {
	for _, k := range w.idle[:n] {
		k.next <- job{}
	}
	rest := copy(w.idle, w.idle[n:])
	clear(w.idle[rest:])
	w.idle = w.idle[:rest]
}

// close ends the workers. Those that are busy end after what they do.
func (w *workers) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	w.endLocked(len(w.idle))
	if w.timer != nil {
		w.timer.Stop()
		w.timer = nil
	}
}

// start runs f on a goroutine of its own.
func (w *workers) start(f func()) { go f() }
