package cache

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

// ancestry is where a clone's inherited data is. It is immutable.
type ancestry struct {
	table  volumelog.SnapshotTable // only its Ancestors
	images []sharedImage           // one for each
}

// sharedImage is a snapshot's part of the cache's disk.
type sharedImage struct {
	disk    *readcache.DiskVolume
	version uint64 // of all its sectors
	lsn     uint64 // of the snapshot; a descendant's own writes have higher ones
}

// setAncestry takes in the ancestors of a map before the map answers lookups.
func (v *Volume) setAncestry(t *volumelog.SnapshotTable) {
	a := &ancestry{table: volumelog.SnapshotTable{Ancestors: t.Value().Ancestors}}
	for _, x := range a.table.Ancestors {
		place, version := x.Snapshot, x.Snapshot
		if v.isolated() {
			place, version = v.id, v.snaps.isolated
		}
		a.images = append(a.images, sharedImage{v.e.tier.disk.Volume(place), xxh3.Hash(version[:]) | 1, x.LSN})
	}
	if len(a.images) > 0 {
		v.snaps.ancestry.Store(a)
	}
}

func (v *Volume) isolated() bool { return v.snaps.isolated != uuid.Nil }

// image returns the snapshot that the volume was cloned from, or nil.
func (v *Volume) image() *sharedImage {
	if a := v.snaps.ancestry.Load(); a != nil {
		return &a.images[len(a.images)-1]
	}
	return nil
}

// holds reports whether x is inherited. It goes by LSN, so that a flattened clone stays warm.
func (s *sharedImage) holds(x *extent.Extent) bool { return s != nil && x.LSN < s.lsn }

// versionOf returns the version under which the disk keeps an extent of the home map.
func (v *Volume) versionOf(x *extent.Extent) uint64 {
	if s := v.image(); s.holds(x) {
		return s.version
	}
	return v.tier.lineage.version(x)
}

// sharedDisk returns where the disk keeps inherited data. A pinned clone has its own copy.
func (v *Volume) sharedDisk() *readcache.DiskVolume {
	if s := v.image(); s != nil && v.tier.disk.Pinned() == 0 {
		return s.disk
	}
	return v.tier.disk
}

// diskFor returns where the disk keeps an extent of the home map.
func (v *Volume) diskFor(x *extent.Extent) *readcache.DiskVolume {
	if v.image().holds(x) {
		return v.sharedDisk()
	}
	return v.tier.disk
}

// readDisk calls read for each run of pieces that the disk keeps in one place.
func (v *Volume) readDisk(pieces []readcache.Piece, read func(*readcache.DiskVolume, []readcache.Piece)) {
	shared := v.sharedDisk()
	if shared == v.tier.disk {
		read(shared, pieces)
		return
	}
	for version := v.image().version; len(pieces) > 0; {
		n, inherited := 1, pieces[0].Version == version
		for n < len(pieces) && (pieces[n].Version == version) == inherited {
			n++
		}
		if inherited {
			read(shared, pieces[:n])
		} else {
			read(v.tier.disk, pieces[:n])
		}
		pieces = pieces[n:]
	}
}

// frameID identifies a frame to the fetcher. Clones of one snapshot share their fetches.
func (v *Volume) frameID(frame volumelog.Location) frameID {
	if a := v.snaps.ancestry.Load(); a != nil && a.table.Inherited(frame.Epoch) && !v.isolated() {
		return frameID{image: v.image().disk, loc: frame}
	}
	return frameID{v: v, loc: frame}
}

// fromAncestors takes a part from what the disk holds for an ancestor, and reports whether it could.
// It admits the part, because the ancestor may overwrite its copy. into may be nil.
func (v *Volume) fromAncestors(ctx context.Context, x *extent.Extent, into []byte, pri priority) bool {
	if !v.image().holds(x) || !v.e.tier.disk.Up() || v.isolated() {
		return false
	}
	if into == nil {
		buf := wires[0].Get().(*[]byte)
		defer wires[0].Put(buf)
		into = (*buf)[:x.Sectors*sectorBytes]
	}
	read := func(disk *readcache.DiskVolume, version uint64) bool {
		piece := []readcache.Piece{{Sector: x.Start, Version: version, Data: into}}
		disk.Verify(piece)
		return piece[0].Found
	}
	if !slices.ContainsFunc(v.snaps.ancestry.Load().images, func(s sharedImage) bool { return s.holds(x) && read(s.disk, s.version) }) {
		writer := v.relative(v.objectVolume(uint64(x.Loc.Epoch)))
		if writer == nil || writer.hasMoved(x) || !read(writer.diskFor(x), writer.versionOf(x)) {
			return false
		}
	}
	v.admit(ctx, func() bool {
		if now, _ := v.lookupClean(x.Start, x.Sectors); len(now) != 1 || now[0] != *x {
			return false
		}
		return v.diskFor(x).Write(ctx, readcache.Piece{Sector: x.Start, Version: v.versionOf(x), Data: into}, pri.source())
	})
	return true
}
