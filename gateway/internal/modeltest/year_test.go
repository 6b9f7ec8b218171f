package modeltest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/internal/refsite"
	"github.com/isergate/isergate/internal/retention"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// calendar says how long the simulation runs, and every how many days its events occur.
type calendar struct {
	days                             int
	failover, clone, crash, recovery int
	reference, archive               retention.Tiers
	// levelsOff is set if retention and caches reach their full size within the first quarter.
	levelsOff bool
}

var (
	wholeYear = calendar{
		days: 368, failover: 7, clone: 14, crash: 30, recovery: 46, levelsOff: true,
		reference: refsite.Keep, archive: retention.Tiers{Hourly: 12, Daily: 7, Weekly: 4, Monthly: 3},
	}
	shortYear = calendar{
		days: 8, failover: 2, clone: 2, crash: 5, recovery: 8,
		reference: retention.Tiers{Hourly: 6, Daily: 2}, archive: retention.Tiers{Hourly: 6, Daily: 2},
	}
)

// yearShrink is how many times smaller than the reference site's the objects and the writes are.
const yearShrink = 32

// family is a volume with a schedule and its clones. They have a bucket to themselves.
type family struct {
	*disk
	second  *meter // the mirror; nil unless it belongs to the reference site
	tiers   retention.Tiers
	work    *job  // nil for a template
	terms   int64 // takeovers so far
	cloned  bool
	clones  []*clone
	small   []upload
	today   account
	written []int64 // bytes, by day
	costs   ledger
	moment  struct { // when all was last uploaded
		time    time.Time
		changes int
	}
}

// job is a burst of writes that recurs.
type job struct {
	burst func() []refsite.Write
	pause time.Duration
	next  time.Time
}

func guestJob(g *refsite.Guest) *job { return &job{g.Burst, g.Pause, time.Now()} }

// upload is some bytes of writes, up to an index in the list of changes.
type upload struct {
	end   int
	bytes int64
}

type clone struct {
	*disk
	origin    int // the length of the prefix that it has from its parent
	flattened bool
	work      *job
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
	formulas [2]map[string]string // by the name of a cost: for the reference site, and for the archive
	memory   ledger
}

// TestYear runs the disks of the reference site, and an archive with monthly snapshots and free downloads.
// It checks their content and their costs every day.
func TestYear(t *testing.T) {
	testtier.System.Only(t)
	c := shortYear
	if testtier.Long.On() {
		c = wholeYear
	}
	simulate(t, func(w *world) {
		o := &w.options
		w.clustered, w.mirrorPoll, w.mirrorProbe = true, time.Hour, time.Hour
		o.PrivateMapExtents, o.MaxObjectBytes, o.MapMemoryBytes = 256, 8<<20/yearShrink, 2<<20 // in proportion to the volumes
		o.Collection.Prices = func(b objectstore.Bucket) cache.Prices {
			if b.URL() == "mem:archive" {
				return cache.Prices(refsite.AWS.WithoutEgress())
			}
			return cache.Prices(refsite.AWS.Mirrored())
		}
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
	add := func(name string, tiers retention.Tiers) *family {
		f := &family{disk: y.createDisk(name, size), tiers: tiers, costs: ledger{}}
		y.families = append(y.families, f)
		return f
	}
	for _, kind := range refsite.Disks {
		f := add(strings.ToLower(strings.Fields(kind.Name)[0]), y.reference)
		if f.cloned = kind == refsite.Clone; !f.cloned {
			f.work = guestJob(kind.Guest(size, yearShrink, y.rng))
		}
		y.fill(f.disk)
		f.second = y.mirrorTo(f.bucket)
	}
	archive := add("archive", y.archive)
	archive.cloned, archive.work = true, &job{y.skewed(archive.disk, 6), time.Hour, time.Now()}
	y.fragment(archive.disk, 1)
	for _, f := range y.families { // no day accounts for these writes, so none may pay for their garbage
		y.must("collect", f.served().collect(y.ctx))
	}
	y.pass(time.Until(time.Now().Truncate(time.Hour).Add(2 * time.Hour)))
	for _, f := range y.families {
		if f.second != nil {
			y.must("history", f.served().SetHistory(y.ctx, refsite.History))
		}
		f.group.forget(f.served().member.replica.Stored()) // the replica loads from the bucket
		y.follow(f.volume)
		y.rotateByRule(f.disk, f.tiers)
		f.take()
	}
}

// take returns the traffic of the family's volumes in both buckets, and the most that each has stored.
func (f *family) take() (used traffic, peaks [2]int64) {
	for i, b := range []*meter{f.bucket, f.second} {
		if b == nil {
			continue
		}
		var each map[purpose]traffic
		each, peaks[i] = b.takeEach()
		for why, t := range each {
			if why.volume {
				used.add(t)
			}
		}
	}
	return used, peaks
}

// skewed returns bursts that send nine in ten writes to a tenth of a disk.
func (y *year) skewed(d *disk, writes int) func() []refsite.Write {
	return func() (burst []refsite.Write) {
		for range writes {
			hot := d.blocks() / 10
			block := y.rng.IntN(hot)
			if y.rng.IntN(10) == 0 {
				block = hot + y.rng.IntN(d.blocks()-hot)
			}
			burst = append(burst, refsite.Write{Offset: int64(block) * y.blockSize, Length: y.blockSize})
		}
		return burst
	}
}

// live plays one day.
func (y *year) live(today int) {
	for _, f := range y.families {
		if f.today = (account{data: y.distinct(f)}); f.cloned {
			y.tendClones(f, today)
		}
	}
	for hour := range 24 {
		end := time.Now().Truncate(time.Hour).Add(time.Hour)
		for _, f := range y.families {
			if hour == 6 {
				f.moment.time, f.moment.changes = time.Now(), len(f.changes)
				y.pass(time.Second)
			}
			y.record(f, f.disk, f.work)
			for _, c := range f.clones {
				y.record(f, c.disk, c.work)
			}
		}
		if hour == 12 { // with dirty data
			y.disturb(today)
		}
		y.pass(time.Minute)
		for _, v := range y.volumes {
			y.follow(v)
		}
		y.pass(time.Until(end))
		for _, f := range y.families {
			y.rotateByRule(f.disk, f.tiers)
			f.today.snapshots++
		}
	}
	y.pass(0)
	for _, f := range y.families {
		if f.second != nil && today%int(refsite.RecoveryEvery/day) == 0 {
			y.must("mirror", y.mirrorOf(f.disk).Wait(y.ctx, f.config.ID))
			y.checkRestorable(f.disk, f.second)
		}
	}
}

// record runs the bursts that are due, which make one upload, and adds them to the day's account.
func (y *year) record(f *family, d *disk, j *job) {
	var bytes int64
	for ; j != nil && !j.next.After(time.Now()); j.next = j.next.Add(j.pause) {
		bytes += y.apply(d, j.burst())
	}
	if bytes == 0 {
		return
	}
	f.today.written += bytes
	f.today.uploads++
	if d == f.disk && bytes < y.options.MaxObjectBytes/16 {
		f.small = append(f.small, upload{len(d.changes), bytes})
	}
}

// follow brings the replica up to date, and forgets the records that no node needs any more.
func (s *site) follow(v *volume) {
	m := s.replica(v)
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
		y.listed.Delete(c.config.ID)
		_, err := volumelog.PurgeOwned(y.ctx, y.nodes[0].mirrors.Tap(f.bucket), c.config.ID, volumelog.Owner{Nodes: []uuid.UUID{nodeID(0), nodeID(1)}})
		y.must("purge", err)
		y.volumes = slices.DeleteFunc(y.volumes, func(v *volume) bool { return v == c.volume })
		f.clones = slices.Delete(f.clones, last, last+1)
	}
	name := slices.Max(f.snapshotNames())
	c := &clone{disk: y.cloneOf(f.disk, name, fmt.Sprint(f.config.Name, today)), origin: f.kept[name]}
	if c.work = guestJob(refsite.Clone.Guest(c.config.SizeBytes, yearShrink, y.rng)); f.second == nil {
		c.work = &job{y.skewed(c.disk, 1), 6 * time.Hour, time.Now()}
	}
	f.clones = append(f.clones, c)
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
		if today%y.failover == 0 && f.second != nil {
			y.checkMoment(f.disk, f.moment.time, f.moment.changes)
		}
		if today%y.recovery == 0 {
			y.checkRecovery(f, f.bucket, today == y.days)
		}
		if today%y.recovery == 0 && f.second != nil {
			y.checkRecovery(f, f.second, today == y.days)
		}
		y.pass(0)
		f.take()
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

// checkRecovery restores a family on an empty node, from a copy of one of its buckets. It reads the oldest
// snapshot, or all of them.
func (y *year) checkRecovery(f *family, from *meter, all bool) {
	for _, d := range f.disks() {
		if y.must("upload", d.served().Wait(y.ctx, cache.Object)); from == f.second {
			y.must("mirror", y.mirrorOf(d).Wait(y.ctx, d.config.ID))
		}
	}
	y.pass(0)
	y.onNewNode(func(e *cache.Engine) { y.checkRestored(e, f, from.copy(), all) })
}

func (y *year) checkRestored(e *cache.Engine, f *family, bucket *meter, all bool) {
	for _, d := range f.disks() {
		v := y.restoreFrom(e, bucket, d)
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
