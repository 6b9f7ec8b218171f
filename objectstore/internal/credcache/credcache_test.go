package credcache

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
)

// issuer takes a second to issue a numbered key that is valid for an hour.
type issuer struct {
	source string
	calls  atomic.Int32
	down   atomic.Bool
}

func (i *issuer) cache(t *testing.T) *Cache {
	t.Cleanup(func() { time.Sleep(time.Minute) }) // fake time: lets the last fetch end
	return New(slog.New(slog.DiscardHandler), func() (aws.Credentials, error) {
		n := i.calls.Add(1)
		time.Sleep(time.Second)
		if i.down.Load() {
			return aws.Credentials{}, errors.New("down")
		}
		return aws.Credentials{
			AccessKeyID: fmt.Sprint(n), SecretAccessKey: "s", Source: i.source,
			CanExpire: true, Expires: time.Now().Add(time.Hour),
		}, nil
	})
}

func TestRefreshAheadOfExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var i issuer
		c := i.cache(t)
		for minute := range 180 {
			i.down.Store(minute >= 40 && minute < 55)
			start := time.Now()
			got, err := c.Retrieve(t.Context())
			if err != nil || time.Until(got.Expires) < time.Minute || minute > 0 && time.Since(start) > 0 {
				t.Fatalf("minute %d: waited %v for a key valid for %v: %v", minute, time.Since(start), time.Until(got.Expires), err)
			}
			time.Sleep(time.Minute)
		}
		if n := i.calls.Load(); n != 14 {
			t.Errorf("%d fetches, want 4 and 10 during the outage", n)
		}
	})
}

func TestOnlyInstanceCredentialsOutliveExpiry(t *testing.T) {
	for source, usable := range map[string]bool{"sts": false, ec2rolecreds.ProviderName: true} {
		synctest.Test(t, func(t *testing.T) {
			i := issuer{source: source}
			c := i.cache(t)
			var err error
			for range 90 {
				_, err = c.Retrieve(t.Context())
				i.down.Store(true)
				time.Sleep(time.Minute)
			}
			if (err == nil) != usable {
				t.Errorf("%s: %v", source, err)
			}
		})
	}
}

func TestOnlyFailedRefreshesAreLogged(t *testing.T) {
	for failure, want := range map[error]bool{errors.New("down"): true, &aws.RequestCanceledError{Err: context.Canceled}: false} {
		var log strings.Builder
		var err error
		c := New(slog.New(slog.NewTextHandler(&log, nil)), func() (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: "a", SecretAccessKey: "s"}, err
		})
		for _, err = range []error{nil, failure} {
			if got := c.Reload(t.Context()); !errors.Is(got, err) {
				t.Fatalf("got %v, want %v", got, err)
			}
		}
		if logged := log.Len() > 0; logged != want {
			t.Errorf("%v: the log has %q", failure, &log)
		}
	}
}

func TestDenialsAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var i issuer
		c := i.cache(t)
		for range 300 {
			c.Denied()
			time.Sleep(retryInterval / 100)
		}
		if n := i.calls.Load(); n != 3 {
			t.Errorf("%d fetches in three intervals", n)
		}
	})
}
