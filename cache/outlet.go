package cache

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
)

// outlet is the way out to one bucket, which all its volumes share.
type outlet struct {
	builders
	gate
	checkpoints, surveys, compactions turnstile
}

// outlets has that of each bucket: one that hangs holds nothing of the others.
type outlets struct {
	each int // builders of one bucket

	mu    sync.Mutex // guards byURL
	byURL map[string]*outlet
}

func (o *outlets) of(url string) *outlet {
	o.mu.Lock()
	defer o.mu.Unlock()
	x := o.byURL[url]
	if x == nil {
		if o.byURL == nil {
			o.byURL = map[string]*outlet{}
		}
		x = &outlet{
			builders: newBuilders(o.each), gate: newGate(),
			checkpoints: make(turnstile, 1), surveys: make(turnstile, 2), compactions: make(turnstile, 1),
		}
		o.byURL[url] = x
	}
	return x
}

// gate decides who may ask a bucket for what has failed before: one after the other, in turns that are further apart each time, however many volumes wait.
// The first that is answered opens it for all. While the bucket is not reached at all, what has not been tried yet waits with the rest; when it
// refuses what some volume asks for, the others do not notice.
type gate struct {
	line chan struct{} // holds a value while somebody waits for the next turn; the others are behind it

	mu    sync.Mutex      // guards the rest
	err   error           // the latest, while the bucket is not reached
	pause backoff.Backoff // between turns
	next  time.Time       // no turn before
	last  time.Time       // when the bucket did last what it was asked for
	open  chan struct{}   // closed, and made anew, when all may go on
}

// The turns of a bucket that does not answer are so far apart, at first and at most.
const (
	turnFirst = 100 * time.Millisecond
	turnMost  = 5 * time.Second
)

func newGate() gate {
	return gate{line: make(chan struct{}, 1), pause: backoff.New(turnFirst, turnMost), open: make(chan struct{})}
}

// heard is the error of a bucket that is not reached, as somebody else's request found: it is no answer to whoever hears of it.
type heard struct{ error }

// Error implements error.
func (h heard) Error() string { return "bucket unreachable for other requests too: " + h.error.Error() }

// Unwrap returns what the other request ended with.
func (h heard) Unwrap() error { return h.error }

func isHeard(err error) bool { return errors.As(err, new(heard)) }

// closed returns what is heard of a bucket that is not reached, nil if it is.
func (g *gate) closed() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err == nil {
		return nil
	}
	return heard{g.err}
}

// enter waits until the gate is opened, or for a turn, in line with the others.
func (g *gate) enter(ctx context.Context) (turn bool, err error) {
	g.mu.Lock()
	open := g.open
	g.mu.Unlock()
	select {
	case g.line <- struct{}{}:
		defer func() { <-g.line }()
	case <-open:
		return false, nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
	for {
		g.mu.Lock()
		now := time.Now()
		wait := g.next.Sub(now)
		if wait <= 0 {
			g.next = now.Add(g.pause.Next())
		}
		g.mu.Unlock()
		if wait <= 0 {
			return true, nil
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-open:
			timer.Stop()
			return false, nil
		case <-ctx.Done():
			timer.Stop()
			return false, ctx.Err()
		}
	}
}

// note takes in how a request ended, whether it was made in a turn, and since when it is in vain for whoever made it; zero: it was not before. Who
// is not answered while others were is alone with that. What was only heard is nothing new.
func (g *gate) note(err error, turn bool, since time.Time) {
	if isHeard(err) {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if err == nil {
		g.last = time.Now()
	}
	down := notReached(err)
	switch {
	case down && !since.IsZero() && g.last.After(since):
	case down && g.err == nil:
		g.err = err
		if !turn {
			g.pause.Reset()
			g.next = time.Now().Add(g.pause.Next())
		}
	case down:
		g.err = err
	case err == nil && turn, g.err != nil && (err == nil || objectstore.Classify(err) != objectstore.ClassTransient):
		g.err, g.next = nil, time.Time{}
		g.pause.Reset()
		close(g.open)
		g.open = make(chan struct{})
	}
}

// notReached reports whether err says that the bucket as a whole does not answer. An error that is none of the store's does not.
func notReached(err error) bool {
	return errors.Is(err, objectstore.ErrTransient) || errors.Is(err, objectstore.ErrUnknown) || errors.Is(err, objectstore.ErrNoBucket)
}
