package request

import (
	"context"
	"sync"
)

// ReadAhead calls visit with n objects in order. It fetches up to PartWindow of them ahead.
func ReadAhead[T any](ctx context.Context, n int, fetch func(context.Context, int) (T, error), visit func(int, T) error) error {
	type result struct {
		body T
		err  error
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var ahead []chan result
	for i := range n {
		for len(ahead) < min(PartWindow, n-i) {
			next, done := i+len(ahead), make(chan result, 1)
			ahead = append(ahead, done)
			running.Go(func() {
				body, err := fetch(ctx, next)
				done <- result{body, err}
			})
		}
		r := <-ahead[0]
		if ahead = ahead[1:]; r.err != nil {
			return r.err
		}
		if err := visit(i, r.body); err != nil {
			return err
		}
	}
	return nil
}

// PartWindow is how many parts of a map are in transfer at once.
const PartWindow = 16
