package gateway

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/repoint"
)

var _ api.BucketService = (*Node)(nil)

func (n *Node) repointer() *repoint.Service {
	return &repoint.Service{
		Catalog: n.catalog, Routes: n.routes, Peers: n.peers, Event: n.event,
		Engine: func(id uuid.UUID) *cache.Volume {
			if v := n.volume(id); v != nil {
				return v.engine.Load()
			}
			return nil
		},
		Owner: func(id uuid.UUID) (uuid.UUID, uint64) {
			if n.member == nil {
				return n.id, 0
			}
			if c := n.member.State().Configuration(id); c != nil {
				return c.Owner, c.Epoch
			}
			return uuid.Nil, 0
		},
		Go: func(f func(context.Context)) { n.background.Go(func() { f(n.ctx) }) },
	}
}

// peers returns new clients for the other nodes that are online. The caller closes them.
func (n *Node) peers() map[uuid.UUID]*api.Client {
	if n.member == nil {
		return nil
	}
	peers := map[uuid.UUID]*api.Client{}
	for _, x := range n.member.Nodes() {
		if x.ID != n.member.ID() && x.Lease != nil && !x.Lease.Expired {
			peers[x.ID] = n.other(x.ID)
		}
	}
	return peers
}

// RepointBucket implements api.BucketService.
func (n *Node) RepointBucket(ctx context.Context, r api.RepointBucket) (api.Repointed, error) {
	if n.member != nil {
		if err := n.informed(); err != nil {
			return api.Repointed{}, err
		}
	}
	done, err := n.repointer().RepointBucket(ctx, r)
	if n.member == nil { // a member retries by itself
		n.admin.Lock()
		defer n.admin.Unlock()
		for _, name := range done.Volumes {
			if v, entry, err := n.volumeByName(name); err == nil && v.engine.Load() == nil {
				n.openEngine(n.ctx, v, *entry)
			}
		}
		n.front.refresh(n.catalog.State())
	}
	return done, err
}

// RepointStep implements api.BucketService.
func (n *Node) RepointStep(ctx context.Context, volume string, r api.RepointStep) (api.Repointed, error) {
	return n.repointer().RepointStep(ctx, volume, r)
}

// checkBucketURLs follows a moved data directory, and warns of volumes outside the configured
// bucket. It runs once, before volumes are opened.
func (n *Node) checkBucketURLs(ctx context.Context) {
	if err := n.repointer().FollowDataDir(ctx, n.cfg.DataDir, n.member != nil); err != nil {
		n.log.Error("cannot check whether the data directory has moved", "err", err)
	}
	for _, b := range n.buckets.inUse(n.catalog.State())[1:] {
		names, id := n.volumesOf(b.URL)
		n.event("warning", "bucket_mismatch", id, fmt.Sprintf(
			"the configured bucket is %s, but these volumes use %s: %s; if the bucket has moved, run: isergate bucket repoint --from %s --to %s",
			n.buckets.main, b.URL, names, shellQuote(b.URL), shellQuote(n.buckets.main)))
	}
}

func shellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

// inUse describes the configured bucket, and after it every other one that holds volumes.
func (b *buckets) inUse(state catalog.State) []api.BucketUse {
	all := []api.BucketUse{{URL: b.main, Configured: true, Volumes: []string{}}}
	for _, v := range state.Volumes {
		i := slices.IndexFunc(all, func(u api.BucketUse) bool { return u.URL == v.Bucket })
		if i < 0 {
			i, all = len(all), append(all, api.BucketUse{URL: v.Bucket})
		}
		all[i].Volumes = append(all[i].Volumes, v.Name)
	}
	for i := range all {
		if t := b.trouble(all[i].URL); t != nil {
			all[i].Error, all[i].Since = t.err.Error(), utc(t.since)
		}
	}
	return all
}

// used reports whether a bucket is the configured one or holds volumes.
func (b *buckets) used(url string) bool {
	return url == b.main || slices.ContainsFunc(b.catalog().State().Volumes, func(v catalog.Volume) bool { return v.Bucket == url })
}
