package tier

import (
	"iter"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// firstPart returns the longest start of an extent of the home map that lies in one line of the
// volume and comes from one frame of its object. Parts are the unit of work in the local tier.
func firstPart(x extent.Extent) extent.Extent {
	x.Sectors = min(x.Sectors, readcache.LineSectors-x.Start%readcache.LineSectors)
	if x.Kind == extent.Data {
		x.Sectors = min(x.Sectors, uint64(home.FrameSectors-x.Loc.Sector%home.FrameSectors))
	}
	return x
}

// partsOf splits extents into parts.
func partsOf(list ...extent.Extent) iter.Seq[extent.Extent] {
	return func(yield func(extent.Extent) bool) {
		for _, x := range list {
			for x.Sectors > 0 {
				part := firstPart(x)
				if !yield(part) {
					return
				}
				x = x.Part(part.End(), x.Sectors-part.Sectors)
			}
		}
	}
}

// payloadIn returns a part's payload in its frame, or nil if the frame is too short.
func payloadIn(frame []byte, x *extent.Extent) []byte {
	from := int(x.Loc.Sector%home.FrameSectors) * work.SectorBytes
	if to := from + home.PayloadOf(x); to <= len(frame) {
		return frame[from:to]
	}
	return nil
}

// copyPart fills into, which may be nil, with a part. It reports whether the frame has the part.
func copyPart(into, frame []byte, x *extent.Extent) bool {
	payload := payloadIn(frame, x)
	if payload != nil {
		Repeat([][]byte{into}, payload, x.Phase())
	}
	return payload != nil
}

// Repeat fills bufs with the pattern, beginning at its sector phase.
func Repeat(bufs [][]byte, pattern []byte, phase uint64) {
	at := int(phase) * work.SectorBytes
	for _, b := range bufs {
		for len(b) > 0 {
			n := copy(b, pattern[at:])
			b, at = b[n:], (at+n)%len(pattern)
		}
	}
}

// frameRun is adjacent frames of one object. A frame that could not be read is nil.
type frameRun struct {
	first  volumelog.Location
	frames [][]byte
	thin   *volumelog.Frames // set if the frames may lack sectors
	lent   bool              // the frames do not change until the disk has them
}

// frameFor returns the frame of a part, or nil if the run does not have it.
func (r *frameRun) frameFor(x *extent.Extent) []byte {
	loc := home.FrameOf(x)
	i := (int(loc.Sector) - int(r.first.Sector)) / home.FrameSectors
	if loc.Position() != r.first.Position() || i < 0 || i >= len(r.frames) ||
		r.thin != nil && !r.thin.Has(home.EntryOf(*x).Location, home.PayloadOf(x)) {
		return nil
	}
	return r.frames[i]
}
