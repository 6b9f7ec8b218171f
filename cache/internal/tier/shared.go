package tier

import (
	"context"
	"slices"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// The cache's disk keeps inherited data under the UUID of the snapshot that a clone was made from.
// A snapshot never changes, so all its clones and readers share those lines without conflict, and a
// read uses two namespaces at most, however many ancestors there are.

// sharedImage is a snapshot's part of the cache's disk.
type sharedImage struct {
	id      uuid.UUID
	volume  uuid.UUID // of the snapshot
	disk    *readcache.DiskVolume
	version uint64 // of all its sectors
	lsn     uint64 // of the snapshot; a descendant's own writes have higher ones
}

// SetAncestors takes a clone's ancestors from its table, for the home as well. The caller calls it
// before the map answers lookups.
func (t *Tier) SetAncestors(table *volumelog.SnapshotTable) {
	var images []sharedImage
	for _, x := range table.Value().Ancestors {
		place, version := x.Snapshot, x.Snapshot
		if t.Isolated() {
			place, version = t.env.ID, t.private
		}
		images = append(images, sharedImage{x.Snapshot, x.Volume, t.node.disk.Volume(place), xxh3.Hash(version[:]) | 1, x.LSN})
	}
	if len(images) > 0 {
		t.images.Store(&images)
	}
	t.home.SetAncestors(table)
}

// image returns the snapshot that the volume was cloned from, or nil.
func (t *Tier) image() *sharedImage {
	if images := t.images.Load(); images != nil {
		return &(*images)[len(*images)-1]
	}
	return nil
}

// LeaveImage is called for a deleted clone. Its inherited data stays for the next clone, but displaces
// nothing, unless one of the other volumes shares it.
func (t *Tier) LeaveImage(others []*Tier) {
	s := t.image()
	if s != nil && !slices.ContainsFunc(others, func(o *Tier) bool { return o.image() != nil && o.image().disk == s.disk }) {
		s.disk.Abandon()
	}
}

// holds reports whether x is inherited. It goes by LSN, so that a flattened clone stays warm.
func (s *sharedImage) holds(x *extent.Extent) bool { return s != nil && x.LSN < s.lsn }

// versionOf returns the version under which the disk keeps an extent of the home map.
func (t *Tier) versionOf(x *extent.Extent) uint64 {
	if s := t.image(); s.holds(x) {
		return s.version
	}
	return t.lineage.version(x)
}

// sharedDisk returns where the disk keeps inherited data. A pinned clone has its own copy.
func (t *Tier) sharedDisk() *readcache.DiskVolume {
	if s := t.image(); s != nil && t.disk.Pinned() == 0 {
		return s.disk
	}
	return t.disk
}

// diskFor returns where the disk keeps an extent of the home map.
func (t *Tier) diskFor(x *extent.Extent) *readcache.DiskVolume {
	if t.image().holds(x) {
		return t.sharedDisk()
	}
	return t.disk
}

// readDisk calls read for each run of pieces that the disk keeps in one place.
func (t *Tier) readDisk(ctx context.Context, pieces []readcache.Piece, read func(*readcache.DiskVolume, context.Context, []readcache.Piece)) {
	shared := t.sharedDisk()
	if shared == t.disk {
		read(shared, ctx, pieces)
		return
	}
	for version := t.image().version; len(pieces) > 0; {
		n, inherited := 1, pieces[0].Version == version
		for n < len(pieces) && (pieces[n].Version == version) == inherited {
			n++
		}
		if inherited {
			read(shared, ctx, pieces[:n])
		} else {
			read(t.disk, ctx, pieces[:n])
		}
		pieces = pieces[n:]
	}
}

// frameID identifies a frame to the fetcher. Clones of one snapshot share their fetches.
func (t *Tier) frameID(frame volumelog.Location) frameID {
	if t.home.Inherited(frame.Epoch) && !t.Isolated() {
		return frameID{image: t.image().disk, loc: frame}
	}
	return frameID{t: t, loc: frame}
}
