package cache

import (
	"context"
	"sync"
)

// background runs each loop in a goroutine. stop cancels their context and waits for them.
func background(ctx context.Context, loops ...func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	for _, loop := range loops {
		running.Go(func() { loop(ctx) })
	}
	return func() { cancel(); running.Wait() }
}

// signal wakes a loop. It has a capacity of one.
type signal chan struct{}

func (s signal) raise() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// turnstile runs as many calls at a time as its capacity, in order of arrival.
type turnstile chan struct{}

func (s turnstile) do(ctx context.Context, f func() error) error {
	select {
	case s <- struct{}{}:
		defer func() { <-s }()
		return f()
	case <-ctx.Done():
		return ctx.Err()
	}
}
