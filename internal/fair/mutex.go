package fair

import "sync"

// Mutex is a lock that may be held across requests to a bucket or a peer. Waiters get it in the
// order of their arrival. Unlike a sync.Mutex, it lets the time of testing/synctest pass while they
// wait. The zero value is unlocked.
type Mutex struct {
	mu      sync.Mutex
	held    bool
	waiters []chan struct{}
}

// Lock waits for the lock.
func (m *Mutex) Lock() {
	m.mu.Lock()
	if !m.held {
		m.held = true
		m.mu.Unlock()
		return
	}
	turn := make(chan struct{})
	m.waiters = append(m.waiters, turn)
	m.mu.Unlock()
	<-turn
}

// TryLock takes the lock if it is free.
func (m *Mutex) TryLock() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	free := !m.held
	m.held = true
	return free
}

// Unlock passes the lock to the first waiter, or frees it.
func (m *Mutex) Unlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case !m.held:
		panic("fair: unlock of an unlocked mutex")
	case len(m.waiters) == 0:
		m.held = false
	default:
		close(m.waiters[0])
		m.waiters = m.waiters[1:]
	}
}
