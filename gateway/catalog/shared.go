package catalog

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/internal/invariants"
)

// Shared returns a Store whose State and Update return the store's own indexed state instead of a
// copy. Callers must not modify that state, or anything that it points to: use State.Clone for a
// draft. The function given to Update still gets a copy. Only a *File and an *Agreed can be shared;
// another Store is returned as it is.
func Shared(store Store) Store {
	if s, ok := store.(sharer); ok {
		return shared{s}
	}
	return store
}

type sharer interface {
	Store
	view() State
	refresh() error
	commit(change func(*State) error) (State, error)
}

type shared struct{ store sharer }

func (s shared) State() State                                    { return s.store.view() }
func (s shared) Update(change func(*State) error) (State, error) { return s.store.commit(change) }
func (s shared) Close() error                                    { return s.store.Close() }

func (s shared) Refresh() error { return s.store.refresh() }

// Refresher is a Store that implements Refresh without a draft. A wrapper of a Store passes it on.
type Refresher interface{ Refresh() error }

var (
	_ Refresher = shared{}
	_ sharer    = (*Agreed)(nil)
	_ sharer    = (*File)(nil)
)

// Refresh returns once the store's State has every change that was committed before the call.
func Refresh(store Store) error {
	if s, ok := store.(Refresher); ok { // spares the draft
		return s.Refresh()
	}
	unchanged := errors.New("unchanged")
	if _, err := store.Update(func(*State) error { return unchanged }); !errors.Is(err, unchanged) {
		return err
	}
	return nil
}

// published is a state that is never modified.
type published struct {
	State
	frozen []byte // its encoding, with which tests detect a modification; nil outside tests
	reused int    // how many earlier states had the same encoding
}

// maxFrozen keeps the detection out of tests that count the work of large catalogues.
const maxFrozen = 64

// publish indexes s. Its tables lose their spare capacity, so that appending to one copies it.
func publish(s State) *published {
	s.Volumes, s.Targets, s.Buckets, s.Reservations = slices.Clip(s.Volumes), slices.Clip(s.Targets), slices.Clip(s.Buckets), slices.Clip(s.Reservations)
	s.Tokens, s.Schedules, s.LUNHistories = slices.Clip(s.Tokens), slices.Clip(s.Schedules), slices.Clip(s.LUNHistories)
	s.SnapshotInfos, s.QuotaClaims = slices.Clip(s.SnapshotInfos), slices.Clip(s.QuotaClaims)
	s.Mirrors, s.Hosts = slices.Clip(s.Mirrors), slices.Clip(s.Hosts)
	s.index = newIndex(&s, &s.index)
	p := &published{State: s}
	if invariants.Enabled && len(s.Volumes)+len(s.Targets)+len(s.Tokens) <= maxFrozen {
		p.frozen = freeze(s)
	}
	return p
}

// verifyEvery is the number of lease renewals after which tests encode an unchanged state again.
const verifyEvery = 32

// republish is publish in tests, for a state that must equal p's except for its revision. It keeps
// the encoding, so a later verify still finds a modification of either state.
func (p *published) republish(s State) *published {
	next := &published{State: s, frozen: p.frozen, reused: p.reused + 1}
	if next.reused%verifyEvery == 0 {
		next.verify()
	}
	return next
}

func onlyLeasesDiffer(a, b *meta.State) bool {
	renewed := *b
	renewed.Index, renewed.Leases = a.Index, a.Leases
	return reflect.DeepEqual(a, &renewed)
}

func freeze(s State) []byte {
	s.Revision = 0
	text, _ := json.Marshal(s) // a state that does not encode is never stored
	return text
}

// verify panics in tests if the state was modified.
func (p *published) verify() {
	if p.frozen != nil {
		p.compare("a shared state was modified: Clone it first", p.State)
	}
}

func (p *published) compare(fault string, s State) {
	if text := freeze(s); !bytes.Equal(text, p.frozen) {
		panic(fmt.Sprintf("catalog: %s\npublished: %s\nnow:       %s", fault, p.frozen, text))
	}
}
