package extract

import (
	"context"
	"sync"
	"time"
)

const (
	firstWidth = 4
	// A download that ends within quickRead adds one to the width, and one that outlasts slowRead takes one.
	quickRead = 4 * time.Second
	slowRead  = 8 * time.Second
)

// width limits the downloads in flight to what the link carries. On a thin link, more of them would
// only slow each other, until the store's client takes them for stalled.
type width struct {
	free chan struct{} // has a token for each download that may begin

	mu     sync.Mutex
	tokens int // free or taken
}

func newWidth() *width {
	w := &width{free: make(chan struct{}, workers), tokens: firstWidth}
	for range firstWidth {
		w.free <- struct{}{}
	}
	return w
}

// do waits for its turn, and calls download.
func (w *width) do(ctx context.Context, download func() error) error {
	select {
	case <-w.free:
	case <-ctx.Done():
		return ctx.Err()
	}
	began := time.Now()
	err := download()
	took := time.Since(began)
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case took > slowRead && w.tokens > 1:
		w.tokens--
		return err
	case took < quickRead && w.tokens < workers && err == nil:
		w.tokens++
		w.free <- struct{}{}
	}
	w.free <- struct{}{}
	return err
}
