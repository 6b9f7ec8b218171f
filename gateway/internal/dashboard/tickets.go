package dashboard

import (
	"crypto/rand"
	"crypto/sha256"
	"sync"
	"time"
)

// maxTickets is a limit per API token, so that one user cannot evict another's sessions.
const maxTickets = 64

// tickets is a set of expiring random IDs. They are stored hashed, so lookup times reveal nothing.
type tickets struct {
	mu     sync.Mutex
	byHash map[[sha256.Size]byte]ticket
}

type ticket struct {
	token   string // the API token that it stands for; empty for a login link and its session
	expires time.Time
}

// issue returns a new ID. At the limit it evicts the token's oldest.
func (t *tickets) issue(token string, lifetime time.Duration) (id string, expires time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byHash == nil {
		t.byHash = make(map[[sha256.Size]byte]ticket)
	}
	var oldest [sha256.Size]byte
	now, held := time.Now(), 0
	for hash, old := range t.byHash {
		if !now.Before(old.expires) {
			delete(t.byHash, hash)
		} else if old.token == token {
			if held == 0 || old.expires.Before(t.byHash[oldest].expires) {
				oldest = hash
			}
			held++
		}
	}
	if held >= maxTickets {
		delete(t.byHash, oldest)
	}
	id, expires = rand.Text(), now.Add(lifetime)
	t.byHash[sha256.Sum256([]byte(id))] = ticket{token, expires}
	return id, expires
}

func (t *tickets) get(id string) (token string, valid bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	found := t.byHash[sha256.Sum256([]byte(id))]
	return found.token, time.Now().Before(found.expires)
}

// remove invalidates id and reports whether it was valid.
func (t *tickets) remove(id string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	hash := sha256.Sum256([]byte(id))
	found := t.byHash[hash]
	delete(t.byHash, hash)
	return time.Now().Before(found.expires)
}
