// Package gather plans bulk reads of a fragmented volume. In order of address, each block may take a
// GET. But objects are sorted by address, so a large window of addresses is one long range in each
// object. Reading such a window object by object takes few GETs, and bounded memory.
package gather

import (
	"context"
	"maps"
	"slices"
	"sort"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// IndexExtents is the usual Scanner.Index.
	IndexExtents = 1 << 19
	// maxScans bounds how often ByObject scans a window, and so the window's size.
	maxScans = 64
	// maxSources bounds the objects of a window.
	maxSources = 1 << 20
	// maxStride bounds a lookup in a hole, in sectors.
	maxStride = 1 << 30 / work.SectorBytes
)

// Scanner visits the extents of a changing map. It is not safe for concurrent use.
type Scanner struct {
	// Lookup returns the extents of a range, in order. Those of epoch 0 are not uploaded yet.
	Lookup func(start, sectors uint64) ([]extent.Extent, error)
	// Pick, if set, returns the wanted extents of a region. It may reuse its argument.
	Pick func([]extent.Extent) []extent.Extent
	// Misses returns how many of the extents are not cached.
	Misses func([]extent.Extent) int

	Region     uint64 // sectors
	BatchBytes int64  // how much a reader in order of address fetches at once
	FetchBytes int64  // GETs that average less are too small
	Index      int    // extents that ByObject holds in memory
	MinScans   int    // a window holds at least so many times Index

	// Visited counts the lookups and their extents.
	Visited int64
}

// Each calls visit with the wanted extents of each region, in order of address.
func (s *Scanner) Each(ctx context.Context, start, end uint64, visit func([]extent.Extent) error) error {
	_, err := s.scan(ctx, start, end, func() bool { return false }, visit)
	return err
}

func (s *Scanner) scan(ctx context.Context, at, end uint64, enough func() bool, visit func([]extent.Extent) error) (uint64, error) {
	for stride := s.Region; at < end && ctx.Err() == nil; {
		n := min(stride, end-at)
		list, err := s.Lookup(at, n)
		if err != nil {
			return at, err
		}
		s.Visited += int64(1 + len(list))
		if uniform := len(list) == 0 || list[0].Kind == extent.Same && list[0].Sectors == n; !uniform && stride > s.Region {
			stride = s.Region
			continue
		} else if uniform && 2*stride <= maxStride {
			stride *= 2
		}
		if s.Pick != nil && len(list) > 0 {
			list = s.Pick(list)
		}
		if len(list) > 0 {
			if err := visit(list); err != nil {
				return at, err
			}
		}
		if at += n; enough() {
			break
		}
	}
	return at, ctx.Err()
}

// Window describes the wanted, uploaded data in a range of sectors.
type Window struct {
	Start, End uint64
	Bytes      int64
	Extents    int
	Fetches    int64 // an estimate of the GETs in order of address

	sources map[volumelog.Position]*source
}

type source struct {
	bytes   int64
	extents int
	batch   int64 // the last one that needs the object, from 1
}

// Objects returns the number of objects that hold the window's data.
func (w *Window) Objects() int64 { return int64(len(w.sources)) }

// Survey returns the window that begins at start. It ends before end if it is large enough for long
// GETs, or when enough, which may be nil, says so.
func (s *Scanner) Survey(ctx context.Context, start, end uint64, enough func(*Window) bool) (*Window, error) {
	return s.survey(ctx, start, end, func(w *Window) bool {
		return w.Extents >= s.MinScans*s.Index && w.Bytes >= 4*s.FetchBytes*w.Objects() ||
			w.Extents >= maxScans*s.Index || w.Objects() >= maxSources || enough != nil && enough(w)
	})
}

// Resurvey describes the range of w as it is now.
func (s *Scanner) Resurvey(ctx context.Context, w *Window) (*Window, error) {
	return s.survey(ctx, w.Start, w.End, func(*Window) bool { return false })
}

func (s *Scanner) survey(ctx context.Context, start, end uint64, enough func(*Window) bool) (_ *Window, err error) {
	w := &Window{Start: start, sources: map[volumelog.Position]*source{}}
	var samples []extent.Extent // one for each object in each batch
	w.End, err = s.scan(ctx, start, end, func() bool { return enough(w) }, func(list []extent.Extent) error {
		samples = samples[:0]
		for _, x := range list {
			if x.Loc.Epoch == 0 {
				continue
			}
			o, payload := w.sources[home.ObjectOf(&x)], int64(home.PayloadOf(&x))
			if o == nil {
				o = new(source)
				w.sources[home.ObjectOf(&x)] = o
			}
			if batch := 1 + w.Bytes/s.BatchBytes; o.batch != batch {
				o.batch, samples = batch, append(samples, x)
			}
			o.bytes, o.extents = o.bytes+payload, o.extents+1
			w.Bytes, w.Extents = w.Bytes+payload, w.Extents+1
		}
		w.Fetches += int64(s.Misses(samples))
		return nil
	})
	return w, err
}

// Scattered reports whether w takes small GETs in order of address, and far fewer with ByObject.
func (s *Scanner) Scattered(w *Window) bool {
	return w.Fetches*s.FetchBytes > w.Bytes && w.Fetches > 3*w.Objects()
}

// group is consecutive objects of a window.
type group struct {
	last    volumelog.Position
	extents int
}

func (s *Scanner) groups(w *Window, maxObjects int, maxBytes int64) (groups []group) {
	objects, bytes := 0, int64(0)
	for _, p := range slices.SortedFunc(maps.Keys(w.sources), volumelog.Position.Compare) {
		o := w.sources[p]
		if groups == nil || objects == maxObjects || bytes+o.bytes > maxBytes || groups[len(groups)-1].extents+o.extents > s.Index {
			groups, objects, bytes = append(groups, group{}), 0, 0
		}
		g := &groups[len(groups)-1]
		g.last, g.extents, objects, bytes = p, g.extents+o.extents, objects+1, bytes+o.bytes
	}
	return groups
}

// ByObject divides the objects of w, which must have some, into groups in log order. It calls visit with
// the extents of each group, in order of address. newer, if set, gets the extents in no group: those that
// are dirty, or were uploaded or relocated after the survey.
//
// Data only moves forward in the log, so unless the volume is rolled back, the two functions together
// get each sector at least once.
func (s *Scanner) ByObject(ctx context.Context, w *Window, maxObjects int, maxBytes int64, visit, newer func([]extent.Extent) error) error {
	var done volumelog.Position
	for groups := s.groups(w, maxObjects, maxBytes); len(groups) > 0; {
		var lists [][]extent.Extent
		for room := s.Index; len(lists) < len(groups) && (lists == nil || groups[len(lists)].extents <= room); {
			room -= groups[len(lists)].extents
			lists = append(lists, make([]extent.Extent, 0, groups[len(lists)].extents))
		}
		n := len(lists)
		err := s.Each(ctx, w.Start, w.End, func(region []extent.Extent) error {
			later := region[:0]
			for _, x := range region {
				if p := home.ObjectOf(&x); p.Epoch == 0 || groups[n-1].last.Before(p) {
					later = append(later, x)
				} else if done.Before(p) {
					i := sort.Search(n, func(i int) bool { return !groups[i].last.Before(p) })
					lists[i] = append(lists[i], x)
				}
			}
			if n < len(groups) || newer == nil || len(later) == 0 {
				return nil
			}
			return newer(later)
		})
		for i := 0; i < n && err == nil; i++ {
			err, lists[i] = visit(lists[i]), nil
		}
		if err != nil {
			return err
		}
		done, groups = groups[n-1].last, groups[n:]
	}
	return nil
}
