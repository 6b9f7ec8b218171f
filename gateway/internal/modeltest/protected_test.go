package modeltest

import (
	"context"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/internal/mirror"
	jobs "github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/internal/refsite"
	"github.com/isergate/isergate/internal/retention"
	"github.com/isergate/isergate/objectstore"
)

// The protections of the reference site, as a gateway applies them.

// priced returns the collection's view of a mirrored bucket.
func priced(p refsite.Prices) func(objectstore.Bucket) cache.Prices {
	return func(objectstore.Bucket) cache.Prices { return cache.Prices(p.Mirrored()) }
}

// mirrorTo gives a bucket a mirror on both nodes, also after they reboot.
func (s *site) mirrorTo(first *meter) (second *meter) {
	second = newMirrorOf(first)
	c := mirror.Config{Name: second.name, From: first, To: second, DeleteAfter: refsite.MirrorDelay, Secret: []byte("secret")}
	s.siteMirrors = append(s.siteMirrors, c)
	for _, n := range s.nodes {
		if n.index == 0 || s.clustered {
			n.mirrors.Add(c)
		}
	}
	return second
}

// mirrorOf returns the owner's mirror of a disk.
func (s *site) mirrorOf(d *disk) *mirror.Mirror {
	for _, m := range s.nodes[d.owner].mirrors.All() {
		if m.From.URL() == d.bucket.URL() {
			return m
		}
	}
	return nil
}

// fill writes a whole disk in order.
func (s *site) fill(d *disk) {
	step := int(min(1<<20, s.options.MaxObjectBytes/4+64<<10) / s.blockSize)
	for first := 0; first < d.blocks(); first += step {
		s.writeBlocks(d, first, min(step, d.blocks()-first))
	}
	s.must("upload", d.served().Wait(s.ctx, cache.Object))
}

// apply carries out a guest's writes, and returns the bytes written.
func (s *site) apply(d *disk, writes []refsite.Write) (bytes int64) {
	for _, w := range writes {
		first, n := int(w.Offset/s.blockSize), int(w.Length/s.blockSize)
		if w.Discard {
			s.must("discard", d.served().Deallocate(s.ctx, []cache.Range{{Off: w.Offset, Len: w.Length}}, false))
			for block := range n {
				d.changes = append(d.changes, change{block: uint32(first + block)})
			}
			continue
		}
		for step := int(1 << 20 / s.blockSize); n > 0; first, n = first+step, n-step {
			s.writeBlocks(d, first, min(n, step))
		}
		bytes += w.Length
	}
	return bytes
}

const snapshotName = "20060102T150405"

// rotateByRule does what a schedule with tiered retention does.
func (s *site) rotateByRule(d *disk, tiers retention.Tiers) {
	s.takeSnapshot(d, time.Now().UTC().Format(snapshotName), "tiered")
	var names []string
	var taken []time.Time
	for _, name := range d.snapshotNames() {
		if at, err := time.Parse(snapshotName, name); err == nil {
			names, taken = append(names, name), append(taken, at)
		}
	}
	for _, i := range (retention.Rule{Tiers: tiers}).Expired(taken, time.Now()) {
		s.expire(d, names[i])
	}
}

// checkRestorable is the recovery check of a disk in its bucket, and in the mirror if there is one.
func (s *site) checkRestorable(d *disk, second *meter) {
	ctx, v := jobs.WithJob(s.ctx, jobs.Recovery), d.served()
	_, err := v.TryRestore(ctx, d.bucket, v.Uploaded().Receipt(d.config.ID))
	s.must("recovery check", err)
	if second != nil {
		held, _ := s.mirrorOf(d).Receipt(d.config.ID)
		_, err = v.TryRestore(ctx, second, held)
		s.must("recovery check in the mirror", err)
	}
}

// checkMoment compares the state that the history has for a time with a prefix of the disk's changes.
// All of that prefix was uploaded by then, and nothing else.
func (s *site) checkMoment(d *disk, at time.Time, changes int) {
	const name = "past"
	past, err := d.served().FindPast(s.ctx, at)
	s.must("find the past", err)
	_, err = d.served().SnapshotPast(s.ctx, name, past, "past")
	s.must("snapshot of the past", err)
	d.kept[name] = changes
	s.checkSnapshot(s.nodes[1-d.owner].Engine, d.bucket, d, name, 0, d.blocks())
	s.expire(d, name)
	s.count("past state")
}

// onNewNode runs f on an empty node that collects nothing.
func (s *site) onNewNode(f func(*cache.Engine)) {
	o := s.options
	o.Node, o.FS, o.HomeStore, o.FormatLevel, o.Logger = nodeID(2), vfs.NewMem(), homemap.NewMem(), newestLevel, s.logger(2)
	if o.Collection.Manual, o.Scrub = true, (cache.ScrubOptions{}); o.ReadCacheBytes > 0 {
		o.ReadCacheBytes, o.ReadCacheMemoryBytes = 128<<20, 8<<20 // read-ahead takes a sixteenth
	}
	e, err := cache.Open(s.ctx, o)
	s.must("boot", err)
	defer func() { s.must("shutdown", e.Close(context.Background())) }()
	f(e)
}

// restoreFrom restores a disk on e.
func (s *site) restoreFrom(e *cache.Engine, b *meter, d *disk) *cache.Volume {
	v, _, err := e.Restore(s.ctx, cache.VolumeConfig{ID: d.config.ID, Policy: cache.DefaultPolicy, Bucket: objectstore.WithLimit(b, 32)})
	s.must("restore", err)
	return v
}

// cloneOf clones a snapshot.
func (s *site) cloneOf(parent *disk, snapshot, name string) *disk {
	d := s.newDisk(name, parent.config.SizeBytes, parent.bucket, parent.owner)
	for block, stamp := range parent.imageAt(parent.kept[snapshot]) {
		d.changes = append(d.changes, change{uint32(block), stamp})
	}
	opened, err := parent.served().Clone(s.ctx, snapshot, s.configAt(d.volume, d.owner))
	s.must("clone", err)
	s.volumes = append(s.volumes, d.volume)
	s.adopt(d.volume, opened)
	return d
}
