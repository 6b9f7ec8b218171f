package buckets

import (
	"context"
	"path/filepath"
	"time"

	"github.com/isergate/isergate/objectstore"
)

// idleProbe is how long a bucket may go without a request before it is probed. A GET a minute costs
// about two cents a month at S3's list price.
const idleProbe = time.Minute

// ProbeIdle sends one request to each bucket in use that this node has not contacted for idleProbe.
func (b *Set) ProbeIdle(ctx context.Context, now time.Time) {
	if now.Sub(b.idleChecked) < outageProbe {
		return
	}
	b.idleChecked = now
	for _, use := range b.InUse(b.catalog().State()) {
		last := b.created
		if use.LastContact != nil {
			last = *use.LastContact
		}
		if use.Since != nil || use.FullSince != nil || now.Sub(last) < idleProbe {
			continue // ProbeTroubled sees to a bucket that fails
		}
		probing, cancel := context.WithTimeout(ctx, outageProbeTimeout)
		if a := b.attachment(use.URL); a.usable() {
			_, _ = a.seen.Get(probing, probeKey, 1) // seen notes the outcome
		} else {
			_, _ = b.Open(ctx, use.URL) // a failure is kept in b.failed
		}
		cancel()
	}
}

// reattach retries the buckets in use that could not be attached, so that their outage can end.
func (b *Set) reattach(ctx context.Context, now time.Time) {
	b.mu.Lock()
	var due []string
	for url, t := range b.failed {
		if b.attached[url] == nil && now.Sub(t.last) >= idleProbe {
			due = append(due, url)
		}
	}
	b.mu.Unlock()
	for _, url := range due {
		if b.used(url) {
			_, _ = b.Open(ctx, url)
		}
	}
}

// lastContact returns when a bucket last answered this node, or nil.
func (b *Set) lastContact(url string) *time.Time {
	a := b.attachment(url)
	if a == nil {
		return nil
	}
	a.health.mu.Lock()
	defer a.health.mu.Unlock()
	if a.health.answered.IsZero() {
		return nil
	}
	return new(a.health.answered.UTC())
}

// spellings returns a directory's path, and that without symbolic links.
func spellings(dir string) []string {
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		return []string{dir, resolved}
	}
	return []string{dir}
}

// Local reports whether a bucket is in memory or inside the data directory.
func (b *Set) Local(url string) bool {
	location, err := objectstore.ParseURL(url)
	if err != nil || location.Scheme != "file" {
		return location.Scheme == "mem"
	}
	for _, dir := range b.dataDirs {
		if rel, err := filepath.Rel(dir, location.Dir); err == nil && filepath.IsLocal(rel) {
			return true
		}
	}
	return false
}
