package buckets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/objectstore"
)

// InUse describes the configured bucket, and after it every other one that holds volumes.
func (b *Set) InUse(state catalog.State) []api.BucketUse {
	all := []api.BucketUse{{URL: state.Replacement(b.Main), Configured: true, Volumes: []string{}}}
	for _, v := range state.Volumes {
		i := slices.IndexFunc(all, func(u api.BucketUse) bool { return u.URL == v.Bucket })
		if i < 0 {
			i, all = len(all), append(all, api.BucketUse{URL: v.Bucket})
		}
		all[i].Volumes = append(all[i].Volumes, v.Name)
	}
	for i := range all {
		all[i].Local, all[i].LastContact = b.Local(all[i].URL), b.lastContact(all[i].URL)
		if t := b.trouble(all[i].URL); t != nil && t.full() {
			all[i].FullSince, all[i].Detail = new(t.since.UTC()), detail(t.err)
		} else if t != nil {
			all[i].Error, all[i].Since = Explain(all[i].URL, t.err), new(t.since.UTC())
			all[i].Detail, all[i].Advice = detail(t.err), advice(t.err)
		}
	}
	return all
}

// used reports whether a bucket is the configured one or holds volumes.
func (b *Set) used(url string) bool {
	return url == b.Home() || slices.ContainsFunc(b.catalog().State().Volumes, func(v catalog.Volume) bool { return v.Bucket == url })
}

// objectName matches an object's key or URL in an error. An outage is reported for every volume of
// a bucket, so the object that happened to fail last would mislead.
var objectName = regexp.MustCompile(` \S*volumes/[0-9a-f-]{36}/\S*: `)

func detail(err error) string { return objectName.ReplaceAllString(err.Error(), ": ") }

// Explain says in one clause why the bucket of a valid URL fails.
func Explain(url string, err error) string {
	location, _ := objectstore.ParseURL(url)
	if errors.Is(err, errMissing) {
		err = objectstore.ErrNoBucket
	}
	return location.Explain(err)
}

// advice says in one sentence what to do about a store's error.
func advice(err error) string {
	if errors.Is(err, errMissing) {
		return "Mount or restore the directory."
	}
	return strings.Replace(objectstore.Advice(err), "; the gateway keeps trying", "", 1)
}

// rawError matches the start of a store's error in a message of the engine.
var rawError = regexp.MustCompile(`: (objectstore|volumelog)[: ]`)

// Simplify replaces the store's error in a message with the cause of the bucket's outage, if it has
// one. The log keeps the original.
func (b *Set) Simplify(url, message string) string {
	if t := b.trouble(url); t != nil {
		if at := rawError.FindStringIndex(message); at != nil {
			return message[:at[0]] + ": " + Explain(url, t.err)
		}
	}
	return strings.ReplaceAll(message, "objectstore: ", "") // the outage may not be known yet
}

// Outage returns since when a bucket has been unreachable, and why; nil if it is reachable.
func (b *Set) Outage(url string) (since *time.Time, reason string) {
	if t := b.trouble(url); t != nil && !t.full() {
		return new(t.since.UTC()), Explain(url, t.err)
	}
	return nil, ""
}

// Explains reports whether a bucket in use has a problem that accounts for err: it has been unreachable
// or full for a while, or it throttles. The empty URL stands for any of them.
func (b *Set) Explains(url string, err error) bool {
	return slices.ContainsFunc(b.WithThrottling(b.InUse(b.catalog().State())), func(use api.BucketUse) bool {
		since := cmp.Or(use.Since, use.FullSince)
		out, throttles := since != nil && time.Since(*since) >= outageAfter, use.ThrottledSince != nil && objectstore.Throttled(err)
		return (out || throttles) && cmp.Or(url, use.URL) == use.URL
	})
}

// FullSince returns since when a bucket's store has been refusing uploads for lack of space, or nil.
func (b *Set) FullSince(url string) *time.Time {
	if t := b.trouble(url); t != nil && t.full() {
		return new(t.since.UTC())
	}
	return nil
}

// GrowReserve implements cache.CollectionOptions.Reserve.
func (b *Set) GrowReserve(ctx context.Context, bucket objectstore.Bucket, bytes int64) {
	url := bucket.URL()
	if _, err := b.Open(ctx, url); err != nil {
		return // uploads report it
	}
	if a := b.attachment(url); a != nil {
		if err := a.reserve.Grow(ctx, bytes); err != nil && ctx.Err() == nil {
			b.log.Warn("cannot enlarge the bucket's reserve", "bucket", url, "err", err)
		}
	}
}

// WarnOfMismatch raises an event for each bucket that holds volumes and is not the configured one.
func (b *Set) WarnOfMismatch() {
	for _, other := range b.InUse(b.catalog().State())[1:] {
		names, id := b.volumesOf(other.URL)
		b.events.Emit("warning", "bucket_mismatch", id, fmt.Sprintf(
			"the configured bucket is %s, but these volumes use %s: %s; if they belong there, set bucket.url (or --bucket) to it and restart; "+
				"if they should use the configured bucket, run: isergate bucket repoint --from %s --to %s",
			b.Home(), other.URL, names, Quote(other.URL), Quote(b.Home())))
	}
}

// Quote returns a URL as one word of a shell command.
func Quote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
