package admin

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/internal/jobs"
)

// A token's last use is stored at a check, once the stored time is useResolution old.
const (
	useCheckInterval = time.Minute
	useResolution    = time.Hour
)

// tokenUses remembers when this node last accepted each token.
type tokenUses struct {
	mu   sync.Mutex
	last map[string]time.Time // by hash
}

func (u *tokenUses) note(t catalog.Token) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.last == nil {
		u.last = map[string]time.Time{}
	}
	u.last[t.Hash] = time.Now().UTC().Truncate(time.Second)
}

// latest returns the later of this node's last use and the stored one.
func (u *tokenUses) latest(t catalog.Token) time.Time {
	u.mu.Lock()
	defer u.mu.Unlock()
	if own := u.last[t.Hash]; own.After(t.LastUsed) {
		return own
	}
	return t.LastUsed
}

func (u *tokenUses) due(t catalog.Token) bool {
	return u.latest(t).After(t.LastUsed) && time.Since(t.LastUsed) >= useResolution
}

func (u *tokenUses) forgetRevoked(tokens []catalog.Token) {
	u.mu.Lock()
	defer u.mu.Unlock()
	maps.DeleteFunc(u.last, func(hash string, _ time.Time) bool {
		return !slices.ContainsFunc(tokens, func(t catalog.Token) bool { return t.Hash == hash })
	})
}

// ScheduleTokenUses adds the job that stores the last use of tokens in the catalogue.
func ScheduleTokenUses(term *jobs.Term, a *Service) {
	term.Add(nil, jobs.Job{Name: "token-use", Period: useCheckInterval, First: useCheckInterval, Run: func(context.Context) error {
		state := a.opt.Catalog.State()
		a.uses.forgetRevoked(state.Tokens)
		if !slices.ContainsFunc(state.Tokens, a.uses.due) || rules.Require(&state, rules.TokenRecords) != nil {
			return nil
		}
		_, err := a.opt.Catalog.Update(func(s *catalog.State) error {
			for i, t := range s.Tokens {
				if a.uses.due(t) {
					s.Tokens[i].LastUsed = a.uses.latest(t)
				}
			}
			return nil
		})
		return err
	}})
}
