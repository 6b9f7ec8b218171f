package siteclock

import (
	"context"
	"sync/atomic"
	"time"
)

// Store is the clock of one object store, against which the dates of its objects and locks count.
// Its methods may be called concurrently.
type Store struct{ last atomic.Pointer[reading] }

type storeKey struct{}

// OfStore returns a Store, and a context whose requests set it. Send them all to the same store.
func OfStore(ctx context.Context) (context.Context, *Store) {
	s := new(Store)
	return context.WithValue(ctx, storeKey{}, s), s
}

// NoteReply passes the date of a store's reply to the Store of the request's context, if it has one.
func NoteReply(ctx context.Context, date time.Time) {
	if s, ok := ctx.Value(storeKey{}).(*Store); ok {
		s.last.Store(&reading{date: date, taken: time.Now()})
	}
}

// Now returns the store's time. It returns the local time if that agrees, if no reply had a date, or
// if s is nil.
func (s *Store) Now() time.Time {
	now := time.Now()
	if s == nil {
		return now
	} else if r := s.last.Load(); r != nil {
		return now.Add(significant(r.now().Sub(now)))
	}
	return now
}

// Confirms reports whether an object that was stored at a time has about the given age or more. It
// exposes a date in the object's name that stems from a clock that was behind.
func (s *Store) Confirms(stored time.Time, age time.Duration) bool {
	return s.Now().Sub(stored) >= age-2*Tolerance
}
