package modeltest

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/internal/blocktrace"
	jobs "github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/internal/refsite"
	"github.com/isergate/isergate/internal/testtier"
)

const (
	smallReadDisk, largeReadDisk = 200 << 20, 700 << 20

	// A guest sends the commands of a batch at once, and readStep passes before the next. Its days are
	// therefore shorter than the engine's, whose idle timers would take most of the run.
	readBatch, readStep = 6 * time.Hour, 30 * time.Minute

	readsFile = "testdata/reference/reads.json"
)

// readTrials returns the trials of each disk that reads.
func readTrials() (all []trial) {
	for _, kind := range refsite.Disks {
		if kind.DailyReads > 0 {
			all = append(all, trial{kind, smallReadDisk, onAWS}, trial{kind, largeReadDisk, onAWS}, trial{kind, smallReadDisk, noEgress})
		}
	}
	return all
}

// readOutcome is what a trial of reads has measured, summed over its disks.
type readOutcome struct {
	DiskDays               int64
	Read, Missed           int64 // bytes
	Misses, Warming, Lists usage // Lists includes their copies to the mirror
	Revisions              int64 // of the lists
	HotBytes               int64 // on the owners, summed over the ends of the days
}

// TestReferenceSiteReads measures the reads of the reference site. The large disks run only with -rewrite,
// which takes about four minutes.
func TestReferenceSiteReads(t *testing.T) {
	testtier.Soak.Only(t)
	m := storedReads(t)
	for _, r := range readTrials() {
		if r.size == largeReadDisk && !*rewrite {
			continue
		}
		t.Run(r.String(), func(t *testing.T) {
			o := r.runReads(t)
			t.Logf("campaign: %v: %+v", r, o)
			o.check(t, r)
			m[r.String()] = o
		})
	}
	if *rewrite && !t.Failed() {
		text, _ := json.MarshalIndent(m, "", " ")
		if err := os.WriteFile(readsFile, append(text, '\n'), 0o644); err != nil {
			t.Error(err)
		}
	}
	checkWarmingShare(t, m)
}

// check verifies what the extrapolation relies on.
func (o readOutcome) check(t *testing.T, r trial) {
	if o.Misses.Down == 0 || o.Warming.Down == 0 || o.Lists.Puts == 0 {
		t.Error("want misses, warming and lists")
	}
	engineDays, set := float64(o.DiskDays)*float64(readStep)/float64(readBatch), o.setBytes(1)
	if limit := engineDays*r.allowance(set) + 2*(allowanceBurst+set)*r.allowance(0)/allowanceBytes; float64(o.Warming.Down) > limit {
		t.Errorf("the two successors downloaded %d bytes, but the bill assumes at most %.0f", o.Warming.Down, limit)
	}
}

// siteReads are the outcomes of TestReferenceSiteReads, by trial.
type siteReads map[string]readOutcome

func storedReads(t *testing.T) (m siteReads) {
	text, err := os.ReadFile(readsFile)
	if err == nil {
		err = json.Unmarshal(text, &m)
	}
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// runReads runs two disks on two nodes. As in the site, each node is the successor for as much data as it
// owns, and its cache is a tenth of what three nodes own.
func (r trial) runReads(t *testing.T) (out readOutcome) {
	defer debug.SetGCPercent(debug.SetGCPercent(50)) // the buckets are in memory
	simulate(t, func(w *world) {
		w.clustered, w.mirrorPoll = true, readStep
		o := &w.options
		o.ReadCacheBytes, o.Collection.Prices = r.size*refsite.Nodes/refsite.CacheShare, priced(r.prices)
		o.SegmentBytes, o.JournalBytes, o.UnmetAfter = 4<<20, 16<<20, readStep
		o.Scrub, o.Collection.Manual = cache.ScrubOptions{}, true // TestReferenceSite measures them
	}, func(s *site) {
		guests := []*readingGuest{s.newReadingGuest(r, 0), s.newReadingGuest(r, 1)}
		// The caches settle for whole periods of the scans or boots, and are then measured for as long.
		days := max(14, int(guests[0].reader.EventPause/day))
		for today := range 2 * days {
			if today == days {
				out = readOutcome{}
			}
			for range day / readBatch {
				for _, g := range guests {
					g.step(&out)
				}
				s.pass(readStep)
			}
			for _, g := range guests {
				g.endDay(&out)
			}
		}
	})
	return out
}

// readingGuest writes and reads one disk.
type readingGuest struct {
	*site
	disk   *disk
	second *meter
	writer *refsite.Guest
	reader *refsite.Reader

	now, nextWrite, nextRead, nextEvent time.Duration // by the guest's clock
	revision                            uint64
}

func (s *site) newReadingGuest(r trial, owner int) *readingGuest {
	name := fmt.Sprint("disk", owner)
	d := s.newDisk(name, r.size, newMeter(name), owner)
	opened, err := s.nodes[owner].Create(s.ctx, s.configAt(d.volume, owner))
	s.must("create", err)
	d.copies[owner], s.volumes = &volumeCopy{Volume: opened}, append(s.volumes, d.volume)
	s.fill(d) // before it is replicated, which is faster
	s.adopt(d.volume, opened)
	if r.kind == refsite.Clone {
		s.takeSnapshot(d, "template", "")
		d = s.cloneOf(d, "template", name+"-clone")
	}
	rng := rand.New(rand.NewPCG(s.rng.Uint64(), 0))
	g := &readingGuest{
		site: s, disk: d, second: s.mirrorTo(d.bucket), writer: r.kind.Guest(r.size, 1, rng), reader: r.kind.Reader(r.size, rng),
	}
	g.nextEvent = g.reader.EventPause * time.Duration(1+2*owner) / 4
	return g
}

// step warms the successor, and sends the commands that are due.
func (g *readingGuest) step(out *readOutcome) {
	d := g.disk
	g.now += readBatch
	g.follow(d.volume)
	if revision := d.served().WorkingSetRevision(); revision != g.revision {
		g.revision, out.Revisions = revision, out.Revisions+1
	}
	for more := true; more; {
		var err error
		more, err = d.copies[1-d.owner].WarmWorkingSet(g.ctx, g.revision)
		g.must("warm", err)
	}
	for ; g.nextEvent < g.now; g.nextEvent += g.reader.EventPause {
		trace, err := g.reader.Event()
		g.must("trace", err)
		g.send(trace, out)
	}
	for ; g.nextRead < g.now; g.nextRead += g.reader.Pause {
		g.send(g.reader.Next(), out)
	}
	for ; g.nextWrite < g.now; g.nextWrite += g.writer.Pause {
		for _, w := range g.writer.Burst() {
			for _, x := range blocktrace.Sequential(w.Offset, w.Offset+w.Length, 128<<10) { // the journal is small
				g.apply(d, []refsite.Write{{Offset: x.Offset, Length: x.Length, Discard: w.Discard}})
			}
		}
	}
	g.follow(d.volume)
}

func (g *readingGuest) send(trace blocktrace.Trace, out *readOutcome) {
	v := g.disk.served()
	before := v.CacheStatus().MissBytes
	for _, x := range trace {
		b, err := v.Read(g.ctx, x.Offset, x.Length)
		g.must("read", err)
		b.Release()
		g.pass(0)
	}
	out.Read, out.Missed = out.Read+trace.Bytes(), out.Missed+v.CacheStatus().MissBytes-before
}

func (g *readingGuest) endDay(out *readOutcome) {
	out.DiskDays++
	for cursor, first := uint32(0), true; first || cursor != 0; first = false {
		var lines []uint32
		lines, cursor = g.disk.served().HotLines(cursor)
		out.HotBytes += int64(len(lines)) * 64 << 10
	}
	for _, b := range []*meter{g.disk.bucket, g.second} {
		each, _ := b.takeEach()
		for why, t := range each {
			switch {
			case why.list:
				out.Lists.add(t)
			case why.job == jobs.Warm:
				out.Warming.add(t)
			case why.job == jobs.Read:
				out.Misses.add(t)
			}
		}
	}
}
