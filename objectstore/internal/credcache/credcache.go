// Package credcache caches AWS credentials. Unlike the SDK's cache it refreshes them in the
// background, so a slow or failing provider delays no request while the old ones are valid.
package credcache

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
)

const (
	// refreshAhead is how long before expiry a refresh starts, at most half of the lifetime.
	refreshAhead = 15 * time.Minute
	// retryInterval spaces background fetches.
	retryInterval = 5 * time.Second
)

// Cache is an aws.CredentialsProvider. Its methods may be called concurrently.
type Cache struct {
	log      *slog.Logger
	provider func() (aws.Credentials, error)

	mu        sync.Mutex // guards all below
	current   aws.Credentials
	refreshAt time.Time
	deniedAt  time.Time // when a denial last started a fetch
	inFlight  *fetch
}

// fetch is one call of the provider. Its result may be read once done is closed.
type fetch struct {
	done        chan struct{}
	credentials aws.Credentials
	err         error
}

// New returns an empty cache. The provider must return within a bounded time.
func New(log *slog.Logger, provider func() (aws.Credentials, error)) *Cache {
	return &Cache{log: log, provider: provider}
}

// Retrieve returns the cached credentials. It waits for the provider only if none are valid.
func (c *Cache) Retrieve(ctx context.Context) (aws.Credentials, error) {
	c.mu.Lock()
	current := c.current
	valid := current.HasKeys() && !current.Expired()
	if c.inFlight == nil && (!valid || current.CanExpire && !time.Now().Before(c.refreshAt)) {
		c.startLocked()
	}
	f := c.inFlight
	c.mu.Unlock()
	if valid {
		return current, nil
	}
	return f.wait(ctx)
}

// Denied starts a background fetch after the store has refused a request, since the key may have
// been rotated.
func (c *Cache) Denied() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inFlight == nil && time.Since(c.deniedAt) >= retryInterval {
		c.deniedAt = time.Now()
		c.startLocked()
	}
}

// Reload fetches credentials now, superseding a fetch in flight. On an error the cached ones stay.
func (c *Cache) Reload(ctx context.Context) error {
	c.mu.Lock()
	f := c.startLocked()
	c.mu.Unlock()
	_, err := f.wait(ctx)
	return err
}

func (c *Cache) startLocked() *fetch {
	f := &fetch{done: make(chan struct{})}
	c.inFlight = f
	go func() {
		defer close(f.done)
		f.credentials, f.err = c.provider()
		c.finish(f)
	}()
	return f
}

func (c *Cache) finish(f *fetch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inFlight != f {
		return
	}
	c.inFlight = nil
	now, wait := time.Now(), retryInterval
	switch {
	case f.err == nil:
		c.current = f.credentials
		if left := c.current.Expires.Sub(now); left > 0 {
			wait = max(wait, left/2, left-refreshAhead)
		}
	case errors.Is(f.err, context.Canceled): // the bucket was closed
	case c.current.HasKeys():
		c.log.Warn("cannot refresh the S3 credentials", "err", f.err)
		// As in the SDK, instance credentials outlive their expiry while the metadata service is down.
		if c.current.Source == ec2rolecreds.ProviderName {
			c.current.Expires = now.Add(refreshAhead)
		}
	}
	c.refreshAt = now.Add(wait)
}

func (f *fetch) wait(ctx context.Context) (aws.Credentials, error) {
	select {
	case <-f.done:
		return f.credentials, f.err
	case <-ctx.Done():
		return aws.Credentials{}, ctx.Err()
	}
}
