package testsite

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/internal/transfer"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
)

// packetBytes is what a transfer sends before the next one gets its turn.
const packetBytes = 4 << 10

// Internet is a site's link to all buckets. Its nodes share it. It has no limit until Limit is called.
type Internet struct{ Up, Down *Lane }

// Lane is one direction of a link. Concurrent transfers get equal shares of its rate.
type Lane struct {
	// Carried counts the bytes that have passed under a limit. Abandoned counts those of them that
	// belonged to transfers which were cancelled before their end.
	Carried, Abandoned atomic.Int64

	rate atomic.Int64  // bytes per second; 0 is unlimited
	turn chan struct{} // held while a packet is sent
}

func newInternet() Internet {
	return Internet{Up: &Lane{turn: make(chan struct{}, 1)}, Down: &Lane{turn: make(chan struct{}, 1)}}
}

// Limit sets the rate of both directions, and resets their counts. Zero removes the limit.
func (i Internet) Limit(bytesPerSecond int64) {
	for _, l := range []*Lane{i.Up, i.Down} {
		l.rate.Store(bytesPerSecond)
		l.Carried.Store(0)
		l.Abandoned.Store(0)
	}
}

// carry returns when the bytes have passed.
func (l *Lane) carry(ctx context.Context, bytes int) error {
	for sent := 0; sent < bytes && l.rate.Load() > 0; sent += packetBytes {
		if err := l.sendPacket(ctx, int64(min(packetBytes, bytes-sent))); err != nil {
			l.Abandoned.Add(int64(sent))
			return fmt.Errorf("%w: %w", objectstore.ErrTransient, err)
		}
		transfer.WatchOf(ctx).Advance() // as the S3 client reports progress
	}
	return nil
}

func (l *Lane) sendPacket(ctx context.Context, bytes int64) error {
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	rate := l.rate.Load()
	if rate == 0 {
		return nil
	}
	if err := backoff.Sleep(ctx, time.Duration(bytes)*time.Second/time.Duration(rate)); err != nil {
		return err
	}
	l.Carried.Add(bytes)
	return nil
}
