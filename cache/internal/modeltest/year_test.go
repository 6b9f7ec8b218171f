package modeltest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/retention"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// calendar says how long the simulation runs, and every how many days its events occur.
type calendar struct {
	days                             int
	failover, clone, crash, recovery int
	retention.Tiers
	// levelsOff is set if retention and caches reach their full size within the first quarter.
	levelsOff bool
}

var (
	wholeYear = calendar{days: 368, failover: 7, clone: 14, crash: 30, recovery: 46, Tiers: retention.Tiers{Hourly: 12, Daily: 7, Weekly: 4, Monthly: 3}, levelsOff: true}
	shortYear = calendar{days: 8, failover: 2, clone: 2, crash: 5, recovery: 8, Tiers: retention.Tiers{Hourly: 6, Daily: 2}}
)

// family is a volume with a schedule and its clones. They have a bucket to themselves.
type family struct {
	*disk
	work   func(*disk) // the writes of an hour
	grows  bool
	terms  int64 // takeovers so far
	clones []*clone
	small  []upload
	today  account
	costs  ledger
}

// upload is some bytes of writes, up to an index in the list of changes.
type upload struct {
	end   int
	bytes int64
}

type clone struct {
	*disk
	origin    int // the length of the prefix that it has from its parent
	flattened bool
}

func (f *family) disks() []*disk {
	all := []*disk{f.disk}
	for _, c := range f.clones {
		all = append(all, c.disk)
	}
	return all
}

// year is the simulation of two replicating nodes over many days.
type year struct {
	*site
	calendar
	families []*family
	formulas map[string]string // by the name of a cost
	memory   ledger
}

// TestYear runs volumes with different workloads, and checks their content and their costs every day.
func TestYear(t *testing.T) {
	c := shortYear
	if testtier.Long.On() {
		c = wholeYear
	}
	simulate(t, func(w *world) {
		w.options.PrivateMapExtents = 256 // scaled down with the volumes
		w.clustered = true
		w.options.MaxObjectBytes, w.options.MapMemoryBytes = 256<<10, 2<<20 // in proportion to the volumes
	}, func(s *site) {
		y := &year{site: s, calendar: c, formulas: documentedBounds(s.t), memory: ledger{}}
		y.populate()
		for today := 1; today <= y.days; today++ {
			y.live(today)
			y.checkBounds()
			y.checkContent(today)
		}
		y.checkLevels()
	})
}

func (y *year) populate() {
	const size = 4 << 20
	add := func(name string, size int64, work func(*disk)) *family {
		f := &family{disk: y.createDisk(name, size), work: work, costs: ledger{}}
		y.families = append(y.families, f)
		return f
	}
	y.fragment(add("idle", size, func(*disk) {}).disk, 1)
	y.fragment(add("trickle", size, func(d *disk) { y.writeBlocks(d, y.rng.IntN(d.blocks()), 1) }).disk, 1)
	y.fragment(add("skewed", size, func(d *disk) {
		for range 6 {
			y.writeSkewed(d)
		}
	}).disk, 1)
	add("append", max(size, int64(y.days)*24*4<<10), func(d *disk) { y.writeBlocks(d, len(d.changes), 1) }).grows = true
	for _, f := range y.families { // no day accounts for these writes, so none may pay for their garbage
		y.must("collect", f.served().collect(y.ctx))
	}
	y.pass(time.Hour)
	for _, f := range y.families {
		f.group.forget(f.served().member.replica.Stored()) // the replica loads from the bucket
		y.follow(f.volume)
		y.rotateByRule(f.disk)
		f.bucket.take()
	}
}

// writeSkewed sends nine in ten writes to a tenth of the volume.
func (y *year) writeSkewed(d *disk) {
	hot := d.blocks() / 10
	block := y.rng.IntN(hot)
	if y.rng.IntN(10) == 0 {
		block = hot + y.rng.IntN(d.blocks()-hot)
	}
	y.writeBlocks(d, block, 1)
}

// live plays one day.
func (y *year) live(today int) {
	for _, f := range y.families {
		f.today = account{data: y.distinct(f)}
		if f.config.Name == "skewed" {
			y.tendClones(f, today)
		}
	}
	for hour := range 24 {
		for _, f := range y.families {
			y.record(f, f.disk, f.work)
			for _, c := range f.clones {
				if hour%6 == 0 {
					y.record(f, c.disk, y.writeSkewed)
				}
			}
		}
		if hour == 12 { // with dirty data
			y.disturb(today)
		}
		y.pass(time.Minute)
		for _, v := range y.volumes {
			y.follow(v)
		}
		y.pass(time.Hour - time.Minute)
		for _, f := range y.families {
			y.rotateByRule(f.disk)
			f.today.snapshots++
		}
	}
	y.pass(0)
}

// record runs a burst of writes, which makes one upload, and adds it to the day's account.
func (y *year) record(f *family, d *disk, burst func(*disk)) {
	before := len(d.changes)
	burst(d)
	bytes := int64(len(d.changes)-before) * y.blockSize
	if bytes == 0 {
		return
	}
	f.today.written += bytes
	f.today.uploads++
	if d == f.disk && bytes < y.options.MaxObjectBytes/16 {
		f.small = append(f.small, upload{len(d.changes), bytes})
	}
}

const snapshotName = "20060102T150405"

// rotateByRule does what a schedule with tiered retention does.
func (y *year) rotateByRule(d *disk) {
	y.takeSnapshot(d, time.Now().UTC().Format(snapshotName), "tiered")
	names := d.snapshotNames()
	taken := make([]time.Time, len(names))
	for i, name := range names {
		var err error
		taken[i], err = time.Parse(snapshotName, name)
		y.must("snapshot name", err)
	}
	for _, i := range (retention.Rule{Tiers: y.Tiers}).Expired(taken, time.Now()) {
		y.expire(d, names[i])
	}
}

// follow brings the replica up to date, and forgets the records that no node needs any more.
func (y *year) follow(v *volume) {
	m := y.replica(v)
	m.catchUp()
	stored := min(v.served().member.replica.Stored(), m.valid)
	m.replica.InBucket(stored)
	v.group.forget(stored)
}

// disturb moves the volumes to their other node, or cuts the power of node 1. Node 0 runs all year, so
// that a leak would show.
func (y *year) disturb(today int) {
	for _, f := range y.families {
		for _, d := range f.disks() {
			if today%y.crash == 0 && d.owner == 1 {
				f.today.takeovers++
			}
		}
	}
	if today%y.crash == 0 {
		y.reboot(1, "crash")
	}
	for _, f := range y.families {
		for _, d := range f.disks() {
			if today%y.failover == 0 {
				y.serve(d.volume, 1-d.owner)
				y.count("failover")
				f.today.takeovers++
			}
		}
	}
}

// tendClones keeps the first clone all year. Each other one is purged when the next is made, and
// every second of them is flattened before.
func (y *year) tendClones(f *family, today int) {
	last := len(f.clones) - 1
	if today%y.clone == y.clone/2 && last > 0 && today/y.clone%2 == 1 {
		c := f.clones[last]
		y.must("flatten", c.served().Flatten(y.ctx, nil))
		c.flattened = true
		f.today.written += c.config.SizeBytes
		y.count("flatten")
	}
	if today > 1 && today%y.clone != 0 {
		return
	}
	if last > 0 {
		c := f.clones[last]
		y.forget(c.volume, 0)
		y.forget(c.volume, 1)
		_, err := volumelog.PurgeOwned(y.ctx, f.bucket, c.config.ID, volumelog.Owner{Nodes: []uuid.UUID{nodeID(0), nodeID(1)}})
		y.must("purge", err)
		y.volumes = slices.DeleteFunc(y.volumes, func(v *volume) bool { return v == c.volume })
		f.clones = slices.Delete(f.clones, last, last+1)
	}
	name := slices.Max(f.snapshotNames())
	c := &clone{disk: y.newDisk(fmt.Sprint("clone", today), f.config.SizeBytes, f.bucket, f.owner), origin: f.kept[name]}
	for block, stamp := range f.imageAt(c.origin) {
		c.changes = append(c.changes, change{uint32(block), stamp})
	}
	opened, err := f.served().Clone(y.ctx, name, c.config)
	y.must("clone", err)
	f.clones, y.volumes = append(f.clones, c), append(y.volumes, c.volume)
	y.adopt(c.volume, opened)
	f.today.takeovers++
	y.count("clone")
}

// checkContent reads the volumes and a snapshot of each after a failover, and restores them from time
// to time. Its requests are not counted.
func (y *year) checkContent(today int) {
	y.checkStatus()
	for _, f := range y.families {
		for _, d := range f.disks() {
			y.checkHealth(d)
			if today%y.failover == 0 {
				y.checkBlocks(d.config.Name, d.served().Volume, 0, d.imageAt(len(d.changes)))
			}
		}
		if today%y.failover == 0 {
			y.checkSnapshot(y.nodes[0].Engine, f.bucket, f.disk, pick(y.world, f.snapshotNames()...), 0, f.blocks())
		}
		if today%y.recovery == 0 {
			y.checkRecovery(f, today == y.days)
		}
		y.pass(0)
		f.bucket.take()
	}
}

func (y *year) checkHealth(d *disk) {
	c := d.served()
	if got := snapshotNames(c); !slices.Equal(got, d.snapshotNames()) {
		y.fatalf("%s has snapshots %v, want %v", d.config.Name, got, d.snapshotNames())
	}
	if slices.ContainsFunc(c.Snapshots(), func(s cache.Snapshot) bool { return s.Damage != "" }) || c.BucketUsage().Waiting != "" {
		y.fatalf("%s: snapshots %+v, collection %q", d.config.Name, c.Snapshots(), c.BucketUsage().Waiting)
	}
	if time.Since(c.Scrubbed()) > day {
		y.fatalf("%s was last scrubbed at %v", d.config.Name, c.Scrubbed())
	}
}

// checkRecovery restores a family on an empty node, from a copy of its bucket. It reads the oldest
// snapshot, or all of them.
func (y *year) checkRecovery(f *family, all bool) {
	for _, d := range f.disks() {
		y.must("upload", d.served().Wait(y.ctx, cache.Object))
	}
	y.pass(0)
	o, bucket := y.options, f.bucket.copy(y.world)
	o.Node, o.FS, o.HomeStore, o.FormatLevel, o.Logger = nodeID(2), vfs.NewMem(), homemap.NewMem(), newestLevel, y.logger(2)
	e, err := cache.Open(y.ctx, o)
	y.must("boot", err)
	defer func() { y.must("shutdown", e.Close(y.ctx)) }()
	for _, d := range f.disks() {
		v, _, err := e.Restore(y.ctx, cache.VolumeConfig{ID: d.config.ID, Policy: cache.DefaultPolicy, Bucket: bucket})
		y.must("restore", err)
		y.checkBlocks("the restored "+d.config.Name, v, 0, d.imageAt(len(d.changes)))
		if got := snapshotNames(&volumeCopy{Volume: v}); !slices.Equal(got, d.snapshotNames()) {
			y.fatalf("the restored %s has snapshots %v, want %v", d.config.Name, got, d.snapshotNames())
		}
		y.count("restore")
	}
	for i, name := range f.snapshotNames() {
		if i == 0 || all {
			y.checkSnapshot(e, bucket, f.disk, name, 0, f.blocks())
			y.count("restored snapshot")
		}
	}
}
