package refsite

import (
	"math/rand/v2"
	"time"
)

const (
	kib = 1 << 10
	mib = 1 << 20
	gib = 1 << 30

	// Block is the alignment of all writes.
	Block = 4 * kib
)

// Disk is one kind of the site's disks. All begin full.
type Disk struct {
	Name   string
	Count  int
	Size   int64
	Daily  int64  // bytes written a day
	Writes string // for the manual

	DailyReads int64  // bytes a day that pass the guest's page cache, without scans and boots
	Reads      string // for the manual

	burstBytes int64 // on average
	burst      func(*Guest) []Write
	reading    readPattern
}

// The site's disks. All clones share one template.
var (
	Database = &Disk{
		Name: "Database", Count: 40, Size: 200 * gib, Daily: 4 * gib,
		Writes:     "30 % to a journal, 35 % as 8 KiB pages in a fifth of the disk, 35 % as 256 KiB pieces anywhere",
		burstBytes: 241 * kib, burst: (*Guest).database,

		DailyReads: 8 * gib,
		Reads:      "8 KiB pages, 19 in 20 by popularity from the fifth that is written most. A weekly report scans the same twentieth of the disk.",
		reading:    readPattern{piece: 8 * kib, active: 5, stray: 20, every: 7 * Day, event: (*Reader).report},
	}
	FileServer = &Disk{
		Name: "File server", Count: 10, Size: 1024 * gib, Daily: 5 * gib,
		Writes:     "Files of 2 MiB, four in five to a fifth of the disk; some are discarded",
		burstBytes: 2*mib + Block, burst: (*Guest).fileServer,

		DailyReads: 10 * gib,
		Reads:      "Whole files of 2 MiB, four in five by popularity from the fifth that is written most. Every four weeks, a search scans another tenth of the disk.",
		reading:    readPattern{piece: 2 * mib, active: 5, stray: 5, every: 28 * Day, event: (*Reader).search},
	}
	Logger = &Disk{
		Name: "Logging guest", Count: 20, Size: 2000 * mib, Daily: int64(Day/(5*time.Second)) * Block,
		Writes:     "4 KiB every 5 s, to a log that fills half of the disk",
		burstBytes: Block, burst: (*Guest).logger,

		Reads: "None",
	}
	Clone = &Disk{
		Name: "Clone", Count: 30, Size: 40 * gib, Daily: 400 * mib,
		Writes:     "A quarter to a log, the rest as 16 KiB pieces in a tenth of the disk",
		burstBytes: 64 * kib, burst: (*Guest).clone,

		DailyReads: 800 * mib,
		Reads:      "16 KiB pieces, 19 in 20 by popularity from the tenth that is written most. A weekly boot replays a recording of Debian 12, which reads 55 MiB.",
		reading:    readPattern{piece: 16 * kib, active: 10, stray: 20, every: 7 * Day, event: (*Reader).boot},
	}

	Disks = []*Disk{Database, FileServer, Logger, Clone}
)

// Write is a range that a guest writes or discards.
type Write struct {
	Offset, Length int64
	Discard        bool
}

// Guest generates the writes of one disk.
type Guest struct {
	// Pause is the time between bursts.
	Pause time.Duration

	disk         *Disk
	size, shrink int64
	rng          *rand.Rand
	bursts       int64
}

// Guest returns the writer of a disk of another size, which changes the same share of it a day.
// shrink divides the size of its bursts, for simulations that shrink the objects too.
func (d *Disk) Guest(size, shrink int64, rng *rand.Rand) *Guest {
	g := &Guest{disk: d, size: size, shrink: shrink, rng: rng}
	daily := float64(d.Daily) * float64(size) / float64(d.Size)
	g.Pause = time.Duration(float64(Day) * float64(g.shrunk(d.burstBytes)) / daily)
	return g
}

// Burst returns the writes of the next upload.
func (g *Guest) Burst() []Write {
	g.bursts++
	return g.disk.burst(g)
}

func (g *Guest) shrunk(bytes int64) int64 { return max(Block, (bytes/g.shrink+Block/2)/Block*Block) }

// within returns an aligned piece in a part of the disk.
func (g *Guest) within(start, length, piece int64) Write {
	return Write{Offset: start/piece*piece + g.rng.Int64N(max(1, length/piece))*piece, Length: piece}
}

// ring returns the next piece of a circular log at the start of the disk.
func (g *Guest) ring(length, piece int64) Write {
	return Write{Offset: (g.bursts - 1) % max(1, length/piece) * piece, Length: piece}
}

func (g *Guest) database() []Write {
	writes := []Write{g.ring(g.size/2000, g.shrunk(72*kib))}
	pages := func(bursts int64) int64 { return bursts * 21 / (2 * g.shrink) }
	for range pages(g.bursts) - pages(g.bursts-1) {
		writes = append(writes, g.within(g.size/2, g.size/5, 8*kib))
	}
	if g.bursts%3 == 0 {
		writes = append(writes, g.within(0, g.size, g.shrunk(256*kib)))
	}
	return writes
}

func (g *Guest) fileServer() []Write {
	file := g.shrunk(2 * mib)
	place := func() Write {
		if g.rng.IntN(5) > 0 {
			return g.within(g.size/2, g.size/5, file)
		}
		return g.within(0, g.size, file)
	}
	writes := []Write{place(), g.within(0, g.size/1000, Block)} // and its inode
	if g.bursts%10 == 0 {
		deleted := place()
		deleted.Discard = true
		writes = append(writes, deleted)
	}
	return writes
}

func (g *Guest) logger() []Write { return []Write{g.ring(g.size/2, Block)} }

func (g *Guest) clone() []Write {
	if g.shrink > 1 {
		return []Write{g.ring(g.size/100, Block), g.within(g.size/2, g.size/10, Block)}
	}
	writes := []Write{g.ring(g.size/100, 16*kib)}
	for range 3 {
		writes = append(writes, g.within(g.size/2, g.size/10, 16*kib))
	}
	return writes
}
