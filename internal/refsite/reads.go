package refsite

import (
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/isergate/isergate/internal/blocktrace"
)

const (
	// Popularity follows Zipf's law over regions of this size, in a random order.
	regionBytes = 2 * mib
	// The guest's page cache absorbs the reads of the most popular regions, which are this share of all.
	pageCacheShare = 0.05
	// commandBytes is the largest read that a host sends.
	commandBytes = mib
)

// readPattern describes the reads that pass a guest's page cache.
type readPattern struct {
	piece  int64
	active int64 // the popular regions are one part in this many, from the middle of the disk on
	stray  int   // one read in this many goes anywhere

	every time.Duration
	event func(*Reader) (blocktrace.Trace, error) // a scan or a boot
}

// Reader generates the reads of one disk.
type Reader struct {
	// Pause is the time between calls of Next, and EventPause that between calls of Event.
	Pause, EventPause time.Duration

	readPattern
	size     int64
	scale    float64 // of the full size
	rng      *rand.Rand
	ranked   []int // regions, the most popular first
	searches int64
}

// Reader returns the reader of a disk of another size, which reads the same share of it a day. The
// disk must have DailyReads.
func (d *Disk) Reader(size int64, rng *rand.Rand) *Reader {
	p, scale := d.reading, float64(size)/float64(d.Size)
	return &Reader{
		Pause: time.Duration(float64(Day) * float64(p.piece) / (float64(d.DailyReads) * scale)), EventPause: p.every,
		readPattern: p, size: size, scale: scale, rng: rng, ranked: rng.Perm(int(size / p.active / regionBytes)),
	}
}

// Next returns the commands that read one page or file.
func (r *Reader) Next() blocktrace.Trace {
	region := r.rng.Int64N(r.size / regionBytes)
	if r.rng.IntN(r.stray) > 0 {
		rank := float64(len(r.ranked)) * math.Pow(pageCacheShare, 1-r.rng.Float64())
		region = r.size/2/regionBytes + int64(r.ranked[min(int(rank), len(r.ranked)-1)])
	}
	return sequential(region*regionBytes+r.rng.Int64N(regionBytes/r.piece)*r.piece, r.piece)
}

// Event returns the next scan or boot.
func (r *Reader) Event() (blocktrace.Trace, error) { return r.event(r) }

func sequential(start, length int64) blocktrace.Trace {
	return blocktrace.Sequential(start/Block*Block, (start+length)/Block*Block, commandBytes)
}

func (r *Reader) report() (blocktrace.Trace, error) { return sequential(r.size/4, r.size/20), nil }

func (r *Reader) search() (blocktrace.Trace, error) {
	r.searches++
	return sequential(r.searches%10*(r.size/10), r.size/10), nil
}

// boot shortens the recording in proportion to the disk, and closes the gaps between its regions.
func (r *Reader) boot() (blocktrace.Trace, error) {
	trace, err := blocktrace.Recorded("debian-boot")
	trace = trace[:int(float64(len(trace))*min(r.scale, 1))]
	used := trace.Regions(regionBytes)
	for i, x := range trace {
		region, _ := slices.BinarySearch(used, x.Offset/regionBytes*regionBytes)
		trace[i].Offset = int64(region)*regionBytes + x.Offset%regionBytes/Block*Block
		trace[i].Length = (x.Offset%Block + x.Length + Block - 1) / Block * Block
	}
	return trace, err
}
